package fields

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

var update = flag.Bool("update", false, "rewrite the reference page")

// missingFrom returns the fields of a type that an index lacks.
func missingFrom(x index, parent string, t reflect.Type) (missing []string) {
	visit := func(path string, t reflect.Type) {
		switch r, known := x[path]; {
		case !known:
			missing = append(missing, path)
		case r == nil:
			missing = append(missing, missingFrom(x, path, t)...)
		}
	}

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		return missingFrom(x, parent, t.Elem())
	case reflect.Map:
		visit(join(parent, "*"), t.Elem())
	case reflect.Struct:
		for _, f := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if name == "" {
				name = f.Name
			}
			if f.IsExported() && !f.Anonymous && name != "-" {
				visit(join(parent, name), f.Type)
			}
		}
	default:
		missing = append(missing, parent+" (it has no fields)")
	}
	return missing
}

func TestTableHasEveryFieldOfTheAPI(t *testing.T) {
	for kind, apiType := range map[Kind]reflect.Type{
		Container: reflect.TypeFor[dockerengine.Container](), Network: reflect.TypeFor[dockerengine.Network](),
		Volume: reflect.TypeFor[dockerengine.Volume](), Daemon: reflect.TypeFor[dockerengine.Info](),
	} {
		for _, path := range missingFrom(indexes()[kind], "", apiType) {
			t.Errorf("the table does not classify the field %s of a %s", path, kind)
		}
	}

	type newer struct {
		HostConfig *struct{ Memory, Teleport int }
	}
	if got := missingFrom(indexes()[Container], "", reflect.TypeFor[newer]()); fmt.Sprint(got) != "[HostConfig/Teleport]" {
		t.Errorf("a new field is reported as %v", got)
	}
}

func TestEachFieldHasOneRow(t *testing.T) {
	for kind, rows := range table {
		for i := range rows {
			for _, path := range rows[i].paths {
				if indexes()[kind][path] != &rows[i] {
					t.Errorf("another row of the %s has %s, or a field below it", kind, path)
				}
			}
			if rows[i].applies != nil && rows[i].hint == "" {
				t.Errorf("%v has no hint", rows[i].paths)
			}
		}
	}
}

// A sample has the reports of a real engine about an ordinary project.
type sample struct {
	reports map[string]map[string]any
	keys    types.ServiceConfig
	engine  Engine
}

func loadSample(t *testing.T, file string) *sample {
	t.Helper()
	text, err := os.ReadFile(file)
	s := &sample{}
	if err == nil {
		err = json.Unmarshal(text, &s.reports)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// set replaces a value. path begins with the name of the report.
func (s *sample) set(t *testing.T, path, value string) {
	t.Helper()
	names := strings.Split(path, "/")
	parent := s.reports[names[0]]
	for _, name := range names[1 : len(names)-1] {
		child := parent[name]
		if list, isList := child.([]any); isList {
			child = list[0]
		}
		parent = child.(map[string]any)
	}

	var decoded any
	if err := json.Unmarshal([]byte(value), &decoded); err != nil {
		t.Fatal(err)
	}
	parent[names[len(names)-1]] = decoded
}

func (s *sample) check(t *testing.T) (findings []Finding) {
	t.Helper()
	check := func(kind Kind, name string, subject *Subject, decoded any) {
		report, err := json.Marshal(s.reports[name])
		if err == nil {
			err = json.Unmarshal(report, decoded)
		}
		if err != nil {
			t.Fatal(err)
		}
		subject.Name = name
		subject.Engine = &s.engine
		findings = append(findings, Check(kind, report, subject)...)
	}

	check(Daemon, "daemon", &Subject{}, &s.engine.Info)
	check(Volume, "volume", &Subject{}, &dockerengine.Volume{})
	for _, name := range []string{"network", "bridge"} {
		subject := &Subject{}
		check(Network, name, subject, &subject.Network)
	}
	subject := &Subject{Service: &compose.DescribedService{Restart: "always", Keys: &s.keys}}
	check(Container, "container", subject, &subject.Container)
	return findings
}

func TestDefaultsOfRealEnginesPass(t *testing.T) {
	files, _ := filepath.Glob("testdata/docker-*.json")
	if len(files) < 2 {
		t.Fatalf("samples: %v", files)
	}
	for _, file := range files {
		if findings := loadSample(t, file).check(t); len(findings) > 0 {
			t.Errorf("%s: %+v", file, findings)
		}
	}
}

func TestFindings(t *testing.T) {
	const (
		hostConfig = "container/HostConfig/"
		onNetwork  = "container/NetworkSettings/Networks/shop_default/"
		bridge     = "network/Options/com.docker.network.bridge."
	)
	for _, tc := range []struct {
		path, value string
		prepare     func(*sample)
		want        string // a part of the only finding, or "" for none
	}{
		{hostConfig + "Teleport", `{"Password": "hunter2"}`, nil, "settings of container that this version of skein does not know: HostConfig.Teleport"},
		{hostConfig + "Teleport", `{"On": false, "To": [], "Count": 0}`, nil, ""},
		{onNetwork + "Warp", `9`, nil, "does not know: NetworkSettings.Networks.*.Warp"},
		{"container/Mounts/Idmap", `true`, nil, "does not know: Mounts.Idmap"},
		{"volume/Tier", `"cold"`, nil, "settings of volume that"},
		{"daemon/Sandbox", `"on"`, nil, "settings of daemon that"},
		{bridge + "future", `"1"`, nil, "does not know: Options.com.docker.network.bridge.future"},
		{"network/Options/encrypted", `"true"`, nil, ""},

		{hostConfig + "LogConfig/Type", `"gelf"`, nil, "sends its log to gelf"},
		{hostConfig + "LogConfig", `{"Type": "journald", "Config": {"tag": "web/{{ .Name }}"}}`, nil, ""},
		{hostConfig + "LogConfig", `{"Type": "journald", "Config": {"tag": "{{.ExtraAttributes nil}}"}}`, nil, "options for journald"},
		{hostConfig + "LogConfig", `{"Type": "json-file", "Config": {"labels": "a"}}`, nil, ""},
		{"container/LogPath", `"/log"`, func(s *sample) { s.engine.LogReader = "promtail" }, "a log file that promtail reads"},
		{"container/Mounts/Propagation", `"rshared"`, nil, "to the host with rshared"},
		{"container/Mounts/Propagation", `"rslave"`, nil, ""},
		{hostConfig + "RestartPolicy/Name", `"no"`, nil, "another restart policy"},
		{hostConfig + "Memory", `1000000`, nil, "another memory limit"},
		{hostConfig + "Memory", `1000000`, func(s *sample) { s.keys.MemLimit = 1000000 }, ""},
		{hostConfig + "Memory", `0`, func(s *sample) { s.keys.MemLimit = 1000000 }, ""},
		{hostConfig + "NanoCpus", `300000011`, func(s *sample) { s.keys.CPUS = 0.3 }, ""},
		{hostConfig + "NanoCpus", `2000000000`, func(s *sample) { s.keys.CPUS = 0.3 }, "another CPU limit"},
		{hostConfig + "CapAdd", `["CAP_NET_ADMIN"]`, func(s *sample) { s.keys.CapAdd = []string{"net_admin"} }, ""},
		{hostConfig + "Privileged", `false`, func(s *sample) { s.keys.Privileged = true }, "another value of privileged"},
		{hostConfig + "BlkioDeviceReadBps", `[{"Path": "/dev/sda", "Rate": 1}]`, nil, "limit on disk throughput"},
		{hostConfig + "KernelMemory", `1`, nil, "kernel memory"},
		{hostConfig + "Runtime", `"runsc"`, nil, "the runtime runsc"},
		{hostConfig + "Runtime", `"nvidia"`, nil, ""},
		{"daemon/CgroupVersion", `"2"`, nil, ""},
		{"daemon/CgroupVersion", `"2"`, func(s *sample) { s.keys.Cgroup = "host" }, "sees the host's cgroups"},
		{"container/Config/Hostname", `"old"`, func(s *sample) { s.keys.Hostname = "new" }, "another hostname"},
		{onNetwork + "MacAddress", `"02:00:00:00:00:01"`, func(s *sample) { s.keys.MacAddress = "02:00:00:00:00:01" }, "fixed MAC address"},
		{onNetwork + "IPAMConfig", `{"IPv4Address": "172.18.0.2", "IPv6Address": "fd00::2"}`, nil, "the fixed address fd00::2"},
		{onNetwork + "DriverOpts", `{"com.docker.network.endpoint.ifname": "eth0"}`, nil, ""},
		{onNetwork + "DriverOpts", `{"com.docker.network.endpoint.ifname": "lan0"}`, nil, "only a plain eth0"},

		{"network/Driver", `"macvlan"`, nil, "has the driver macvlan"},
		{bridge + "gateway_mode_ipv4", `"routed"`, nil, "gateway mode routed"},
		{bridge + "enable_icc", `"0"`, nil, "enable_icc=false"},
		{"volume/Options", `{"type": "tmpfs", "o": "size=1m,uid=7"}`, nil, "options besides size"},
		{"volume/Options", `{"type": "none", "o": "bind,noexec", "device": "/srv"}`, nil, "noexec or nosuid"},
		{"volume/Options", `{"type": "nfs", "o": "addr=nas"}`, nil, ""},
		{"daemon/SecurityOptions", `["name=seccomp,profile=/etc/strict.json"]`, nil, "its own seccomp profile"},
	} {
		s := loadSample(t, "testdata/docker-28.json")
		s.set(t, tc.path, tc.value)
		if tc.prepare != nil {
			tc.prepare(s)
		}

		got := s.check(t)
		isWanted := len(got) == 1 && strings.Contains(got[0].Text, tc.want) && got[0].Unknown == strings.Contains(got[0].Text, "does not know")
		if tc.want == "" {
			isWanted = len(got) == 0
		}
		if !isWanted || strings.Contains(fmt.Sprint(got), "hunter2") {
			t.Errorf("with %s = %s: got %+v, want %q", tc.path, tc.value, got, tc.want)
		}
	}
}

func TestSwapMattersOnlyIfTheHostHasIt(t *testing.T) {
	for _, tc := range []struct {
		swap    string
		hasSwap bool
		want    int
	}{{"200", true, 0}, {"-1", true, 0}, {"900", false, 0}, {"900", true, 1}} {
		s := loadSample(t, "testdata/docker-28.json")
		s.keys.MemLimit = 100
		s.engine.HasSwap = tc.hasSwap
		s.set(t, "container/HostConfig/Memory", "100")
		s.set(t, "container/HostConfig/MemorySwap", tc.swap)
		if got := s.check(t); len(got) != tc.want {
			t.Errorf("%+v: %+v", tc, got)
		}
	}
}

const referenceIntro = `# Docker's fields

<!-- Generated by "go test ./cli/internal/project/movein/plan/fields -run Reference -update". Do not edit. -->

Before a [move](moving.md), skein reads everything that Docker reports about a project. Each field is kept, is harmless,
or can keep the project in Docker. [Settings from Docker](docker-settings.md) describes how skein keeps the settings that
are not in the Compose file.

The names are those of ` + "`docker inspect` and `docker info --format '{{json .}}'`" + `, from Docker 20.10 to 29.

**A field that is not on this page keeps the project in Docker**, unless it is empty, zero or false. The plan names it.
Upgrade skein, or add ` + "`--allow-unsupported`" + ` if the project does not depend on the field.
`

func reference() string {
	var out strings.Builder
	out.WriteString(referenceIntro)
	for _, kind := range []Kind{Container, Network, Volume, Daemon} {
		fmt.Fprintf(&out, "\n## The %s\n", kind)
		for _, section := range []struct {
			class  class
			header string
		}{{classStays, "Can keep the project in Docker | If the " + string(kind)}, {classKept, "Kept | How"}, {classHarmless, "Harmless | Why"}} {
			fmt.Fprintf(&out, "\n| %s |\n|---|---|\n", section.header)
			for _, r := range table[kind] {
				if r.class == section.class {
					fmt.Fprintf(&out, "| `%s` | %s |\n", displayPath(strings.Join(r.paths, "`, `")), strings.ReplaceAll(r.text, "READER", "a running container"))
				}
			}
		}
	}
	return out.String()
}

func TestReference(t *testing.T) {
	const page = "../../../../../../docs/reference/docker-fields.md"
	if *update {
		if err := os.WriteFile(page, []byte(reference()), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	text, err := os.ReadFile(page)
	if diff := cmp.Diff(string(text), reference()); diff != "" || err != nil {
		t.Errorf("the page is outdated; run this test with -update: %v\n%s", err, diff)
	}
}
