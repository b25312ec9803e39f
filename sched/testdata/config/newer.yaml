apiVersion: kubescheduler.config.k8s.io/v2
kind: KubeSchedulerConfiguration
