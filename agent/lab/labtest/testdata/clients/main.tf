terraform {
  required_providers {
    kubernetes = { source = "registry.terraform.io/hashicorp/kubernetes" }
  }
}

provider "kubernetes" {
  config_path = "~/.kube/config"
}

variable "release" {
  default = "v1"
}

locals {
  namespace = "opentofu"
  labels    = { app = "web" }
}

resource "kubernetes_namespace_v1" "extra" {
  metadata {
    name = "opentofu-extra"
  }
}

resource "kubernetes_service_account_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
}

resource "kubernetes_secret_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  data = { password = "for-${var.release}" }
}

resource "kubernetes_deployment_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  spec {
    replicas = 2
    selector {
      match_labels = local.labels
    }
    template {
      metadata {
        labels = local.labels
      }
      spec {
        service_account_name = kubernetes_service_account_v1.web.metadata[0].name
        container {
          name  = "web"
          image = "skein/demo:${var.release}"
          port {
            container_port = 8080
          }
          env_from {
            secret_ref {
              name = kubernetes_secret_v1.web.metadata[0].name
            }
          }
          resources {
            requests = { cpu = "10m", memory = "16Mi" }
          }
        }
      }
    }
  }
}

resource "kubernetes_service_v1" "web" {
  metadata {
    name      = "web"
    namespace = local.namespace
  }
  spec {
    selector = local.labels
    port {
      port        = 80
      target_port = 8080
    }
  }
}

resource "kubernetes_job_v1" "once" {
  metadata {
    name      = "once"
    namespace = local.namespace
  }
  spec {
    template {
      metadata {}
      spec {
        restart_policy = "Never"
        container {
          name    = "once"
          image   = "tools:1"
          command = ["echo", "done"]
        }
      }
    }
  }
}

# This resource type uses discovery and server-side apply.
resource "kubernetes_labels" "web" {
  api_version = "v1"
  kind        = "Namespace"
  metadata {
    name = local.namespace
  }
  labels = { release = var.release }
}
