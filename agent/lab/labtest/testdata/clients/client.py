"""Exercises the Python client in the current namespace. The argument is an image with busybox."""

import sys

from kubernetes import client, config, dynamic, stream, watch


def expect(what, got, want):
    if got != want:
        sys.exit(f"{what}: got {got!r}, want {want!r}")


def expect_status(what, want, call):
    try:
        call()
    except client.ApiException as e:
        expect(what, e.status, want)
    else:
        sys.exit(f"{what}: succeeded, want status {want}")


config.load_kube_config()
namespace = config.list_kube_config_contexts()[1]["context"]["namespace"]
core = client.CoreV1Api()

# The models reject a response that lacks a required field.
expect("nodes", [n.metadata.name for n in core.list_node().items], ["n1", "n2", "n3"])
expect("major version", client.VersionApi().get_code().major, "1")
empty = core.list_namespaced_pod(namespace)
expect("empty list", empty.items, [])

server = "echo served >/index.html; echo started; exec httpd -f -p 8080 -h /"
core.create_namespaced_pod(namespace, client.V1Pod(
    metadata=client.V1ObjectMeta(name="server"),
    spec=client.V1PodSpec(termination_grace_period_seconds=1, containers=[client.V1Container(
        name="server", image=sys.argv[1], command=["sh", "-c", server],
        readiness_probe=client.V1Probe(tcp_socket=client.V1TCPSocketAction(port=8080), period_seconds=1),
    )]),
))

types = []
for event in watch.Watch().stream(core.list_namespaced_pod, namespace,
                                  resource_version=empty.metadata.resource_version, timeout_seconds=60):
    types.append(event["type"])
    if any(c.type == "Ready" and c.status == "True" for c in event["object"].status.conditions or []):
        break
else:
    sys.exit("the Pod did not become ready")
expect("first and last event", (types[0], types[-1]), ("ADDED", "MODIFIED"))
expect("log", core.read_namespaced_pod_log("server", namespace).strip(), "started")

session = stream.stream(core.connect_get_namespaced_pod_exec, "server", namespace,
                        command=["sh", "-c", "read line; echo $line; echo problem >&2; exit 5"],
                        stdin=True, stdout=True, stderr=True, _preload_content=False)
session.write_stdin("input\n")
session.run_forever(timeout=30)
expect("exec", (session.read_stdout(), session.read_stderr(), session.returncode), ("input\n", "problem\n", 5))

forward = stream.portforward(core.connect_get_namespaced_pod_portforward, "server", namespace, ports="8080")
connection = forward.socket(8080)
connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
expect("forwarded response", b"".join(iter(lambda: connection.recv(4096), b"")).split()[-1], b"served")

core.list_event_for_all_namespaces()
client.EventsV1Api().list_event_for_all_namespaces()
client.DiscoveryV1Api().list_endpoint_slice_for_all_namespaces()
client.AppsV1Api().list_replica_set_for_all_namespaces()
client.RbacAuthorizationV1Api().list_cluster_role()

untyped = dynamic.DynamicClient(client.ApiClient())
maps = untyped.resources.get(api_version="v1", kind="ConfigMap")
body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"a": "1"}}
untyped.server_side_apply(maps, body=body, namespace=namespace, field_manager="python")
stale = core.read_namespaced_config_map("settings", namespace)
expect("patched data", core.patch_namespaced_config_map("settings", namespace, {"data": {"b": "2"}}).data,
       {"a": "1", "b": "2"})
expect_status("stale update", 409, lambda: core.replace_namespaced_config_map("settings", namespace, stale))
core.delete_namespaced_config_map("settings", namespace)
expect_status("read after delete", 404, lambda: core.read_namespaced_config_map("settings", namespace))
core.delete_namespaced_pod("server", namespace)
print("all checks passed")
