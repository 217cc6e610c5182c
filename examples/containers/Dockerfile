# The servers' image has only the wheel, which installs raft-server. Compose replaces every container whose image has
# changed, so with the application's code in this image, each deployment would stop all servers at once.
FROM python:3.13-slim AS server
COPY raft_py-*.whl /wheels/
# A new volume inherits the owner of the directory that it is mounted on.
RUN pip install --no-cache-dir /wheels/*.whl && install -d -o 10001 /raft
USER 10001

# The application's image. Docker builds the last stage unless a service names another as its target.
FROM python:3.13-slim
COPY raft_py-*.whl /wheels/
RUN pip install --no-cache-dir /wheels/*.whl celery django gunicorn
RUN useradd --uid 10001 --home-dir /tmp app && install -d -o app /database
WORKDIR /app
COPY . .
ENV DJANGO_SETTINGS_MODULE=mysite.settings
USER 10001
