"""Terraform's provider for Consul, run by OpenTofu with a narrow token and TLS."""

import orjson
import pytest

from tests.clients.configuration import start_with_tokens, stored
from tests.clients.running import installed

pytestmark = pytest.mark.clients

PERMISSIONS = 'register = ["shop*"]\ndiscover = ["shop*"]\nwrite_keys = ["shop/*"]'
RESOURCES = """
terraform {
  required_providers {
    consul = { source = "registry.terraform.io/hashicorp/consul" }
  }
}
variable "n" { type = number }

resource "consul_node" "lb" {
  name    = "Shop-LB"
  address = "Shop-LB.example.com"
  meta    = { rack = var.n }
}
resource "consul_service" "bare" {
  count      = 4 - var.n
  name       = "shop"
  service_id = "shop/${count.index}"
  node       = consul_node.lb.name
  port       = 8000 + 10 * var.n + count.index
  tags       = ["v${var.n}", "A"]
  meta       = { version = var.n, empty = "" }
}
resource "consul_service" "checked" {
  name                = "shop-db"
  node                = consul_node.lb.name
  address             = "DB${var.n}.example.com"
  port                = 5432
  weights             = { passing = 5, warning = 2 }
  enable_tag_override = true
  check {
    check_id        = "service:shop-db"
    name            = "Is it up?"
    notes           = "See the runbook:\\n\\tstep 1\\n"
    status          = var.n == 1 ? "warning" : "passing"
    http            = "https://localhost:1/up?full=${var.n}"
    method          = "PUT"
    tls_skip_verify = true
    interval        = "${var.n}m30s"
    timeout         = "500ms"
    header {
      name  = "foo"
      value = ["b", "a"]
    }
  }
  check {
    check_id = "port"
    name     = "port"
    tcp      = "localhost:1"
    interval = "1h0m0s"
    timeout  = "1s"
  }
}
resource "consul_keys" "one" {
  key {
    path   = "shop/one"
    value  = var.n
    flags  = 7
    delete = true
  }
}
resource "consul_key_prefix" "tree" {
  path_prefix = "shop/tree/"
  subkeys     = { "a/${var.n}" = "x", empty = "" }
}

data "consul_agent_config" "it" {}
data "consul_datacenters" "it" {}
data "consul_nodes" "it" { depends_on = [consul_node.lb] }
data "consul_services" "it" {
  depends_on = [consul_service.bare, consul_service.checked]
}
data "consul_service" "it" { name = consul_service.checked.name }
data "consul_service_health" "it" {
  name    = consul_service.checked.name
  passing = false
}
data "consul_key_prefix" "it" { path_prefix = consul_key_prefix.tree.path_prefix }
data "consul_keys" "it" {
  depends_on = [consul_keys.one]
  key {
    name = "one"
    path = "shop/one"
  }
}
output "read" {
  value = {
    own      = data.consul_agent_config.it.datacenter
    all      = data.consul_datacenters.it.datacenters
    has_node = contains(data.consul_nodes.it.node_names, "Shop-LB")
    services = sort(data.consul_services.it.names)
    address  = data.consul_service.it.service[0].address
    states   = sort(data.consul_service_health.it.results[0].checks[*].status)
    keys     = merge(data.consul_keys.it.var, data.consul_key_prefix.it.subkeys)
  }
}
"""


def test_plan_is_empty_after_each_apply_and_destroy_leaves_nothing(site):
    (token,) = start_with_tokens(site, PERMISSIONS)

    def tofu(*words):
        program = site.run(
            *(installed("opentofu") / "bin" / "tofu", *words),
            CONSUL_HTTP_ADDR=site.replica.url,
            CONSUL_HTTP_TOKEN=token,
            CONSUL_CA_FILE=site.ca_file,
            HOME=str(site.folder),
            TF_CLI_ARGS="-no-color",
        )
        program.assert_succeeds()
        return program.output

    (site.folder / "main.tf").write_text(RESOURCES)
    tofu("init", f"-plugin-dir={installed('terraform-provider') / 'plugins'}")
    for n, status in ((1, "warning"), (2, "passing")):
        tofu("apply", "-auto-approve", f"-var=n={n}")
        tofu("plan", "-detailed-exitcode", f"-var=n={n}")
        assert orjson.loads(tofu("output", "-json", "read")) == {
            "own": "dc1",
            "all": ["dc1"],
            "has_node": True,
            "services": ["shop", "shop-db"],
            "address": f"DB{n}.example.com",
            "states": ["critical", status],
            "keys": {"one": str(n), f"a/{n}": "x", "empty": ""},
        }

    tofu("destroy", "-auto-approve", "-var=n=2")
    assert stored(site) == {}
    for path in ("nodes", "services"):
        assert b"shop" not in site.ask("GET", f"/v1/catalog/{path}").body.lower()
