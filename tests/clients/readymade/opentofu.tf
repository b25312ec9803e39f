# Typed resources, which the provider waits for, and a manifest, whose types it takes from the OpenAPI document.
terraform {
  required_providers {
    kubernetes = { source = "registry.terraform.io/hashicorp/kubernetes" }
  }
}

variable "namespace" { type = string }
variable "replicas" { type = number }

resource "kubernetes_deployment_v1" "hello" {
  metadata {
    name      = "hello"
    namespace = var.namespace
  }
  spec {
    replicas = var.replicas
    selector { match_labels = { app = "hello" } }
    template {
      metadata { labels = { app = "hello" } }
      spec {
        container {
          name  = "hello"
          image = "skein.dev/examples/hello:v1"
          readiness_probe {
            period_seconds = 1
            tcp_socket { port = 8080 }
          }
        }
      }
    }
  }
}

resource "kubernetes_service_v1" "hello" {
  metadata {
    name      = "hello"
    namespace = var.namespace
  }
  spec {
    selector = { app = "hello" }
    port {
      port        = 80
      target_port = 8080
    }
  }
}

resource "kubernetes_manifest" "settings" {
  manifest = {
    apiVersion = "v1"
    kind       = "ConfigMap"
    metadata   = { name = "settings", namespace = var.namespace }
    data       = { replicas = tostring(var.replicas) }
  }
}

output "address" { value = kubernetes_service_v1.hello.spec[0].cluster_ip }
