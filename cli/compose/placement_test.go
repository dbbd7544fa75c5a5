package compose

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
)

// convertWeb converts a project whose service "web" has the given keys on line 4. It returns the
// warnings or refusals. It also returns the value at path in the service's workload, as one line of
// YAML.
func convertWeb(t *testing.T, keys, path string) (notes, value string) {
	t.Helper()
	text := "services:\n  web:\n    image: web\n    " + keys + "\n"
	options := Options{Files: []string{Stdin}, Texts: map[string][]byte{Stdin: []byte(text)}, Name: "shop"}
	manifest, err := Convert(t.Context(), options)
	if err != nil {
		return err.Error(), ""
	}
	var at any
	for _, o := range manifest.Objects {
		if o.Service == "web" {
			at = o.Fields
		}
	}
	for word := range strings.SplitSeq(path, " ") {
		if list, ok := at.([]any); ok {
			at = list[0]
		}
		at = nestedObject(at)[word]
	}
	var node yaml.Node
	if err := node.Encode(at); err != nil {
		t.Fatal(err)
	}
	node.Style = yaml.FlowStyle
	data, err := yaml.Marshal(&node)
	if err != nil {
		t.Fatal(err)
	}
	return Refusals(manifest.Warnings).Error(), strings.TrimSpace(string(data))
}

type keyCase struct{ keys, path, want, notes string }

func runKeyCases(t *testing.T, cases []keyCase) {
	t.Helper()
	for _, tc := range cases {
		notes, got := convertWeb(t, tc.keys, tc.path)
		if diff := cmp.Diff([]string{tc.want, tc.notes}, []string{got, notes}); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tc.keys, diff)
		}
	}
}

func TestPlacement(t *testing.T) {
	t.Parallel()
	const selector, spread = "spec template spec nodeSelector", "spec template spec topologySpreadConstraints"
	constraints := func(list string) string { return "deploy: {placement: {constraints: [" + list + "]}}" }
	runKeyCases(t, []keyCase{
		{"platform: linux/x86_64", selector, "{kubernetes.io/arch: amd64}", ""},
		{"platform: linux/aarch64/v8", selector, "{kubernetes.io/arch: arm64}", ""},
		{"platform: arm64", selector, "{kubernetes.io/arch: arm64}", ""},
		{"platform: linux", selector, "null", ""},
		{"platform: windows/amd64", selector, "", "stdin:4: platform: windows/amd64 is not supported"},
		{constraints("node.platform.arch == x86_64, node.platform.os==linux, node.role==manager"), selector, "{kubernetes.io/arch: amd64}", ""},
		{constraints("node.hostname == NAS, node.labels.disk == SSD"), selector, "{disk: SSD, kubernetes.io/hostname: nas}", ""},
		{
			constraints("node.platform.arch != aarch64"), "spec template spec affinity nodeAffinity requiredDuringSchedulingIgnoredDuringExecution nodeSelectorTerms matchExpressions",
			"[{key: kubernetes.io/arch, operator: NotIn, values: [arm64]}]", "",
		},
		{constraints("node.role == worker"), selector, "null", `stdin:4: "node.role == worker" is ignored: all nodes have the same role; select nodes with node.labels.KEY`},
		{constraints("node.platform.os == windows"), selector, "", `stdin:4: the constraint "node.platform.os == windows" is not supported`},
		{constraints("engine.labels.a == b"), selector, "", `stdin:4: the constraint "engine.labels.a == b" is not supported`},
		{constraints("node.labels.disk"), selector, "", `stdin:4: the constraint "node.labels.disk" is not supported`},
		{constraints("node.labels.a == b, node.labels.a == c"), selector, "", "stdin:4: no node can have both a=b and a=c"},
		{
			"deploy: {placement: {max_replicas_per_node: 2}}", spread,
			"[{labelSelector: {matchLabels: {app: web}}, maxSkew: 2, minDomains: 2147483647, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule}]", "",
		},
		{
			"deploy: {placement: {preferences: [{spread: node.labels.rack}]}}", spread,
			"[{labelSelector: {matchLabels: {app: web}}, maxSkew: 1, topologyKey: rack, whenUnsatisfiable: ScheduleAnyway}]", "",
		},
	})
}

func TestLabels(t *testing.T) {
	t.Parallel()
	const meta, builtin = "spec template metadata ", "app: web, app.kubernetes.io/part-of: shop, network-default: \"true\", network.compose.skein.dev/by-name: \"true\", network.compose.skein.dev/shop-default-4aececf0: \"true\""
	runKeyCases(t, []keyCase{
		{"labels: {tier: front}", meta + "labels", "{" + builtin + ", tier: front}", ""},
		{"labels: {app: db, network-back: 'true'}", meta + "labels", "{" + builtin + "}", ""},
		{"labels: {description: two words}", meta + "annotations description", "two words", ""},
		{"deploy: {labels: {tier: front}}", "metadata labels tier", "front", ""},
		{"labels: {tier: front}\n    restart: 'no'", "metadata labels tier", "front", ""},
		{"labels: {tier: front}\n    restart: 'no'", meta + "labels tier", "null", ""},
		{"labels: [traefik.enable=false]", meta + "labels traefik.enable", `"false"`, ""},
		{
			"labels: [traefik.enable=true, 'traefik.tls.domains[0].main=a', backup.enabled=true]", meta + "labels traefik.enable", `"true"`,
			"stdin:4: labels for Traefik, backup have no effect: no discovery socket lists this project; to route a host name to the service, add the label skein.dev/host",
		},
		{
			"labels: {a b: c}", meta + "labels", "{" + builtin + "}",
			"stdin:4: labels are ignored because Kubernetes does not allow their names: a b",
		},
		{
			"labels: {skein.dev/exclusive: 'true'}", meta + "labels", "{" + builtin + "}",
			"stdin:4: the label skein.dev/exclusive has no effect; skein reads only " + strings.Join(routeLabels(), ", "),
		},
	})
}

func TestUpdateConfig(t *testing.T) {
	t.Parallel()
	const rolling, startFirst = "spec strategy rollingUpdate", "deploy: {update_config: {order: start-first}}"
	runKeyCases(t, []keyCase{
		{startFirst, rolling, "{maxSurge: 1, maxUnavailable: 0}", ""},
		{"deploy: {update_config: {parallelism: 0}}", rolling, "{maxSurge: 0, maxUnavailable: 100%}", ""},
		{
			startFirst + "\n    volumes: [data:/data]\nvolumes: {data: {}}", rolling, "null",
			"stdin:4: update_config is ignored: web writes to a volume or uses host ports, so all its " +
				"replicas stop before the new ones start",
		},
		{"deploy: {mode: global, update_config: {parallelism: 2}}", rolling, "null", "stdin:4: update_config is ignored: a global service is updated on one node at a time"},
		{"\n  vpn: {image: vpn, network_mode: 'service:web', scale: 2}", "spec replicas", "null", "stdin:5: the number of replicas is ignored: vpn shares its Pods with service web"},
	})
}

func TestResources(t *testing.T) {
	t.Parallel()
	const requests = "spec template spec containers resources requests"
	runKeyCases(t, []keyCase{
		{"cpu_shares: 512", requests, "{cpu: 16m}", ""},
		{"\n  db: {image: db, cpu_shares: 512}", requests, "{cpu: 32m}", ""},
		{"cpu_shares: 65536\n    cpus: 0.5", requests, "{cpu: 500m}", ""},
		{"memswap_limit: 64m\n    mem_limit: 64m", requests, `{memory: "0"}`, ""},
		{"memswap_limit: 1g\n    mem_limit: 64m", requests, `{memory: "0"}`, "stdin:4: memswap_limit is ignored: a container with a memory limit gets no swap"},
	})
}
