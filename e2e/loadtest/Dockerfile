# The image of the load test. Build it from the root of the repository:
#
#   docker build --file e2e/loadtest/Dockerfile --tag lockstep-loadtest:dev .
FROM python:3.15-slim-bookworm
WORKDIR /src/e2e/loadtest
COPY . /src
RUN pip install --no-cache-dir ../../clients/python --requirement requirements.txt
USER 65532:65532
ENTRYPOINT ["python", "-m", "lockstep_load"]
