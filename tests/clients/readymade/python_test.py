"""The official Python client. It writes booleans in queries as True and False."""

import http.client
import os
import time
import unittest

from kubernetes import client, config, dynamic, stream, watch

NAMESPACE = os.environ["NAMESPACE"]
NUMBERS = "".join(f"{n}\n" for n in range(1, 100_001))
LOG = "first line\nsecond line\n"


def config_map(name, **data):
    return client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name), data=data)


class Client(unittest.TestCase):
    def setUp(self):
        # stream() replaces a method of the client that it is given, so tests share none.
        self.api = self.enterContext(config.new_client_from_config())
        self.core = client.CoreV1Api(self.api)

    def assert_refused(self, status, call, *args, **options):
        with self.assertRaises(client.ApiException) as caught:
            call(*args, **options)
        self.assertEqual(caught.exception.status, status)

    def start(self, script, **options):
        options = {"stdin": False, "stdout": True, "stderr": True, "tty": False} | options
        process = stream.stream(
            self.core.connect_get_namespaced_pod_exec, "web", NAMESPACE,
            command=["sh", "-c", script], _preload_content=False, **options,
        )
        self.addCleanup(process.close)
        return process

    def finish(self, process):
        process.run_forever(timeout=60)
        return process.read_stdout(timeout=0), process.read_stderr(timeout=0), process.returncode

    def test_create_read_update_delete(self):
        core = self.core
        made = core.create_namespaced_config_map(NAMESPACE, config_map("crud", a="1"))
        self.assert_refused(409, core.create_namespaced_config_map, NAMESPACE, config_map("crud"))
        made.data = {"a": "ü"}
        core.replace_namespaced_config_map("crud", NAMESPACE, made)
        self.assert_refused(409, core.replace_namespaced_config_map, "crud", NAMESPACE, made)
        core.patch_namespaced_config_map("crud", NAMESPACE, {"data": {"b": "2"}})
        core.patch_namespaced_config_map("crud", NAMESPACE, [{"op": "add", "path": "/data/c", "value": "3"}])
        core.delete_namespaced_config_map("crud", NAMESPACE, dry_run="All")
        listed = core.list_namespaced_config_map(NAMESPACE, field_selector="metadata.name=crud", watch=False)
        self.assertEqual([m.data for m in listed.items], [{"a": "ü", "b": "2", "c": "3"}])
        core.delete_namespaced_config_map("crud", NAMESPACE, orphan_dependents=False)
        self.assert_refused(404, core.read_namespaced_config_map, "crud", NAMESPACE)

    def test_watch_resumes_from_a_list(self):
        version = self.core.list_namespaced_config_map(NAMESPACE).metadata.resource_version
        self.core.create_namespaced_config_map(NAMESPACE, config_map("watched", a="1"))
        events = watch.Watch().stream(
            self.core.list_namespaced_config_map, NAMESPACE, field_selector="metadata.name=watched",
            resource_version=version, allow_watch_bookmarks=False, timeout_seconds=60,
        )
        self.addCleanup(events.close)
        seen = [next(events)]
        self.core.patch_namespaced_config_map("watched", NAMESPACE, {"data": {"a": "2"}})
        seen.append(next(events))
        self.core.delete_namespaced_config_map("watched", NAMESPACE)
        seen.append(next(events))
        self.assertEqual([(e["type"], e["object"].data["a"]) for e in seen], [("ADDED", "1"), ("MODIFIED", "2"), ("DELETED", "2")])

    def test_exec_without_a_terminal_keeps_streams_and_line_ends(self):
        self.assertEqual(self.finish(self.start("tty; echo err >&2; exit 3")), ("not a tty\n", "err\n", 3))

    def test_exec_with_a_terminal(self):
        # Without stdin, containerd takes the unused channel for its end, and closes the terminal's output.
        out, _, code = self.finish(self.start("tty", tty=True, stdin=True))
        self.assertRegex(out, r"^/dev/pts/\d+\r\n$")
        self.assertEqual(code, 0)

    def test_exec_reads_stdin(self):
        process = self.start('read -r line; echo "got $line"', stdin=True)
        process.write_stdin("a b\n")
        self.assertEqual(self.finish(process), ("got a b\n", "", 0))

    def test_logs(self):
        def read(**options):
            return self.core.read_namespaced_pod_log("web", NAMESPACE, _request_timeout=30, **options)

        self.assertEqual(read(follow=False, previous=False, timestamps=False), LOG)
        self.assertEqual(read(limit_bytes=5, since_seconds=3600), "first")
        self.assertRegex(read(tail_lines=1, timestamps=True), r"^\d{4}-\S+ second line\n$")
        self.assert_refused(400, read, previous=True)

    def test_logs_are_followed(self):
        lines = watch.Watch().stream(self.core.read_namespaced_pod_log, "web", NAMESPACE, _request_timeout=30)
        self.addCleanup(lines.close)
        self.assertEqual([next(lines), next(lines)], LOG.splitlines())

    def test_port_forward(self):
        forward = stream.portforward(self.core.connect_get_namespaced_pod_portforward, "web", NAMESPACE, ports="8080,8081")
        self.addCleanup(forward.close)
        connection = http.client.HTTPConnection("web")
        connection.sock = forward.socket(8080)
        connection.sock.settimeout(30)
        connection.request("GET", "/numbers")
        self.assertTrue(connection.getresponse().read().decode() == NUMBERS, "the body differs")
        self.assertIsNone(forward.error(8080))

    def test_proxy(self):
        body = self.core.connect_get_namespaced_pod_proxy_with_path("web:8080", NAMESPACE, "numbers")
        self.assertTrue(body == NUMBERS, "the body differs")

    def test_dynamic_client_discovers_and_applies_a_custom_kind(self):
        api = dynamic.DynamicClient(self.api, cache_file="discovery.json")
        definitions = api.resources.get(api_version="apiextensions.k8s.io/v1", kind="CustomResourceDefinition")
        spec = {"type": "object", "properties": {"length": {"type": "integer"}, "venom": {"type": "boolean", "default": False}}}
        definitions.create({
            "metadata": {"name": "snakes.python.example.com"},
            "spec": {
                "group": "python.example.com", "scope": "Namespaced", "names": {"kind": "Snake", "plural": "snakes"},
                "versions": [{
                    "name": "v1", "served": True, "storage": True,
                    "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}},
                }],
            },
        })
        self.addCleanup(definitions.delete, "snakes.python.example.com")
        deadline = time.monotonic() + 60
        while not (found := api.resources.search(api_version="python.example.com/v1", kind="Snake")):
            self.assertLess(time.monotonic(), deadline, "discovery does not list the kind")
            time.sleep(0.5)
        snakes = found[0]

        def apply(manager, length, force):
            body = {"apiVersion": "python.example.com/v1", "kind": "Snake", "metadata": {"name": "kaa"}, "spec": {"length": length}}
            return snakes.server_side_apply(body, namespace=NAMESPACE, field_manager=manager, force_conflicts=force)

        self.assertEqual(apply("one", 9, False).to_dict()["spec"], {"length": 9, "venom": False})
        self.assert_refused(409, apply, "two", 10, False)
        apply("two", 10, True)
        self.assertEqual([s.spec.length for s in snakes.get(namespace=NAMESPACE).items], [10])


if __name__ == "__main__":
    unittest.main()
