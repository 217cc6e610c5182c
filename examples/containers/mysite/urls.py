"""The views. To stay short, they check neither passwords nor CSRF tokens."""

from django.contrib import auth
from django.core.cache import cache
from django.http import HttpRequest, HttpResponse
from django.urls import path

from mysite.celery import create_report


def login(request: HttpRequest) -> HttpResponse:
    user, _ = auth.get_user_model().objects.get_or_create(username=request.POST["user"])
    auth.login(request, user)
    return HttpResponse("logged in\n")


def report(request: HttpRequest) -> HttpResponse:
    """A POST orders a report, and a GET shows the last one that was ordered."""
    if not request.user.is_authenticated:
        return HttpResponse("log in first\n", status=403)
    if request.method == "POST":
        request.session["report"] = create_report.delay(request.user.username).id
        return HttpResponse("ordered\n")
    task_id = request.session.get("report")
    result = create_report.AsyncResult(task_id).result if task_id else None
    return HttpResponse(f"{result or 'no report yet'}\n")


def ticks(_request: HttpRequest) -> HttpResponse:
    return HttpResponse(f"{cache.get('ticks', 0)}\n")


urlpatterns = [path("login", login), path("report", report), path("ticks", ticks)]
