# kbo's image with kubectl. Put Kubernetes' own build of kubectl, which is static, beside this file.
ARG BASE=kbo
FROM $BASE
COPY kubectl /usr/bin/kubectl
