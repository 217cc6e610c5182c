# One image for all services. The wheel, from `packaging/build wheel`, also installs raft-server.
FROM python:3.13-slim
COPY raft_py-*.whl /wheels/
RUN pip install --no-cache-dir /wheels/*.whl celery django gunicorn
# A new volume inherits the owner of the directory that it is mounted on.
RUN useradd --uid 10001 --home-dir /tmp app && install -d -o app /database /raft
WORKDIR /app
COPY manage.py manage.py
COPY mysite mysite
ENV DJANGO_SETTINGS_MODULE=mysite.settings
USER 10001
