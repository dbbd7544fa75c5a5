package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestHostGatewayOfAMovedProject(t *testing.T) {
	t.Parallel()
	const text = `services:
  chat: {image: chat, extra_hosts: ["host.docker.internal:host-gateway"]}
  elsewhere: {image: chat, extra_hosts: ["host.docker.internal:host-gateway"], deploy: {placement: {constraints: [node.hostname == n2]}}}
  plain: {image: chat}
`
	workloads := workloadFields(mustConvert(t, networkOptions(text, movedShop())))
	for service, want := range map[string]string{
		"chat":      "[map[hostnames:[host.docker.internal] ip:172.17.0.1]] on n1",
		"elsewhere": "<nil> on n2",
		"plain":     "<nil> on <nil>",
	} {
		spec := nestedObject(workloads[service], "spec", "template", "spec")
		if got := fmt.Sprint(spec["hostAliases"], " on ", nestedObject(spec, "nodeSelector")[hostnameLabel]); got != want {
			t.Errorf("%s: %s, want %s", service, got, want)
		}
	}
}

func TestLoopbackPortOfAMovedProjectPrefersItsNode(t *testing.T) {
	t.Parallel()
	const text = `services:
  local: {image: web, ports: ["127.0.0.1:8080:80"]}
  public: {image: web, ports: ["8081:80"]}
  pinned: {image: web, ports: ["127.0.0.1:8082:80"], deploy: {placement: {constraints: [node.hostname == n2]}}}
`
	m := mustConvert(t, networkOptions(text, movedShop()))
	if !strings.Contains(fmt.Sprint(m.Objects), "loopback-ports:127.0.0.1:8080=80/TCP") {
		t.Error("no Service lists the loopback port")
	}

	workloads := workloadFields(m)
	for service, want := range map[string]bool{"local": true, "public": false, "pinned": false} {
		affinity := nestedObject(workloads[service], "spec", "template", "spec", "affinity", "nodeAffinity")
		preferred := fmt.Sprint(affinity["preferredDuringSchedulingIgnoredDuringExecution"])
		if strings.Contains(preferred, "values:[n1]") != want {
			t.Errorf("%s has the preferences %s", service, preferred)
		}
	}
}

func TestMovedServiceOnTheHostNetworkStaysBehindItsFirewall(t *testing.T) {
	t.Parallel()
	const text = `services:
  home: {image: home, network_mode: host, platform: linux/amd64}
  manager: {image: home, network_mode: host, deploy: {placement: {constraints: [node.role == manager]}}}
  edge: {image: proxy, network_mode: host, deploy: {placement: {constraints: [node.labels.edge == true]}}}
  exporter: {image: exporter, network_mode: host, deploy: {mode: global}}
`
	nodes := func(stored *StoredNetwork) map[string]any {
		selected := map[string]any{}
		for service, workload := range workloadFields(mustConvert(t, networkOptions(text, stored))) {
			if node, ok := nestedObject(workload, "spec", "template", "spec", "nodeSelector")[hostnameLabel]; ok {
				selected[service] = node
			}
		}
		return selected
	}

	if diff := cmp.Diff(map[string]any{"home": "n1", "manager": "n1"}, nodes(movedShop())); diff != "" {
		t.Errorf("nodes of a moved project (-want +got):\n%s", diff)
	}
	if got := nodes(nil); len(got) > 0 {
		t.Errorf("a project that has not moved selects %v", got)
	}
}

// A restore renames the origin in the stored objects. An apply must produce the same ones.
func TestRenamedOriginRestartsNoDependent(t *testing.T) {
	t.Parallel()
	const text = `services:
  db: {image: db, ports: ["127.0.0.1:5432:5432"]}
  chat: {image: chat, extra_hosts: ["host.docker.internal:host-gateway"]}
  home: {image: home, network_mode: host}
  web:
    image: web
    depends_on:
      db: {condition: service_started, restart: true}
      chat: {condition: service_started, restart: true}
      home: {condition: service_started, restart: true}
`
	encode := func(node string) string {
		stored := movedShop()
		stored.Spec.Origin.Node = node
		return fmt.Sprint(workloadFields(mustConvert(t, networkOptions(text, stored))))
	}

	if diff := cmp.Diff(strings.ReplaceAll(encode("lost"), "lost", "fresh"), encode("fresh")); diff != "" {
		t.Errorf("(-restored +applied):\n%s", diff)
	}
}
