package compose

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/discovery"
)

const (
	proxyFile    = "name: proxy\nservices:\n  traefik: {image: 'traefik:v3', volumes: ['/var/run/docker.sock:/var/run/docker.sock']}\n"
	labeledFile  = "name: shop\nservices:\n  web: {image: web, labels: {traefik.enable: 'true'}}\n  api: {image: api, labels: {caddy: a.example}}\n"
	discoveryYes = "x-skein: {discovery: true}\n"
)

// convertInCluster converts a file whose images expose port 8080.
func convertInCluster(t *testing.T, text string, stored, assumed Discovery) (*Manifest, error) {
	t.Helper()
	return Convert(t.Context(), Options{
		Files: []string{filepath.Join(writeProject(t, map[string]string{"compose.yaml": text}), "compose.yaml")}, Discovery: assumed,
		Stored: func(context.Context, string) (*Stored, error) { return &Stored{Discovery: stored}, nil },
		Inspect: func(_ context.Context, requests []ImageRequest) (map[string]*Image, error) {
			images := map[string]*Image{}
			for _, r := range requests {
				images[r.Service] = &Image{ExposedPorts: []string{"8080/tcp"}}
			}
			return images, nil
		},
	})
}

func containerRecord(m *Manifest, service string) string {
	text, _ := nestedObject(m.Workload(service).Fields, "metadata", "annotations")[discovery.AnnotationContainers].(string)
	return text
}

func TestDiscoveryWarnings(t *testing.T) {
	t.Parallel()
	with := func(found Proxies) Discovery { return Discovery{FindProxies: func() Proxies { return found }} }
	preview := with(Proxies{Namespaces: []string{"proxy"}, List: true})
	preview.Preview = true
	watchtower := strings.Replace(proxyFile, "traefik:v3", "containrrr/watchtower", 1)

	for name, tt := range map[string]struct {
		file    string
		cluster Discovery
		socket  bool
		want    []string // a part of each warning, or of the error
	}{
		"no key":          {file: proxyFile, want: []string{`add "x-skein: {discovery: true}" at the top`}},
		"key":             {file: discoveryYes + proxyFile, socket: true},
		"grant":           {file: proxyFile, cluster: Discovery{Granted: true}, socket: true},
		"turned off":      {file: "x-skein: {discovery: false}\n" + proxyFile, cluster: Discovery{Granted: true}},
		"invalid key":     {file: "x-skein: {discovery: please}\n" + proxyFile, want: []string{"set it to true or false", "is not mounted"}},
		"containerd":      {file: strings.ReplaceAll(proxyFile, "/var/run/docker.sock", "/run/containerd/containerd.sock"), cluster: Discovery{Granted: true}, want: []string{"is not mounted"}},
		"needs more":      {file: watchtower, want: []string{"Watchtower needs to start and stop containers"}},
		"still needs":     {file: discoveryYes + watchtower, socket: true, want: []string{"(Watchtower) needs to start and stop containers"}},
		"key elsewhere":   {file: discoveryYes + labeledFile, cluster: Discovery{Listed: true}, want: []string{"it belongs in the file of the proxy"}},
		"no proxy":        {file: labeledFile, want: []string{"Traefik have no effect: no discovery socket", "Caddy have no effect: no discovery socket"}},
		"limited token":   {file: labeledFile, cluster: with(Proxies{Unknown: true}), want: []string{"only an administrator", "only an administrator"}},
		"listed":          {file: labeledFile, cluster: Discovery{Listed: true}},
		"named before":    {file: labeledFile, cluster: with(Proxies{Namespaces: []string{"proxy"}, List: true})},
		"preview":         {file: labeledFile, cluster: preview, want: []string{"a preview is hidden"}},
		"other programs":  {file: "name: shop\nservices:\n  web: {image: web, labels: {ofelia.job: a, homepage.name: b}}", cluster: Discovery{Listed: true}, want: []string{"labels for Ofelia have no effect"}},
		"proxy elsewhere": {file: labeledFile, cluster: with(Proxies{Namespaces: []string{"edge"}}), want: []string{"if edge runs the proxy for these labels, an administrator can allow that with: skein annotate namespace edge skein.dev/discovery.shop=allow"}},
	} {
		var got []string
		socket := false
		if m, err := convertInCluster(t, tt.file, tt.cluster, Discovery{}); err != nil {
			got = append(got, err.Error())
		} else {
			for _, note := range m.Warnings {
				got = append(got, note.Text)
			}
			socket = strings.Contains(fmt.Sprint(m.Objects), discovery.AnnotationSocket)
		}

		matches := len(got) == len(tt.want)
		for i := 0; matches && i < len(got); i++ {
			matches = strings.Contains(got[i], tt.want[i])
		}
		if !matches || socket != tt.socket {
			t.Errorf("%s: got the socket: %t, and %q; want %t and %q", name, socket, got, tt.socket, tt.want)
		}
	}
}

// A move from Docker assumes the grant, and the next apply of the unchanged file finds it in the cluster.
func TestAssumedGrantGivesTheSameObjects(t *testing.T) {
	t.Parallel()
	objects := func(stored, assumed Discovery) (fields []map[string]any) {
		m, err := convertInCluster(t, proxyFile, stored, assumed)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(fmt.Sprint(m.Objects), "hostPath") {
			t.Errorf("the writable mount of the socket needs host access: %v", m.Objects)
		}
		for _, o := range m.Objects[1:] { // the Namespace has the path of the file
			fields = append(fields, o.Fields)
		}
		return fields
	}

	if diff := cmp.Diff(objects(Discovery{}, Discovery{Granted: true}), objects(Discovery{Granted: true, Listed: true}, Discovery{})); diff != "" {
		t.Errorf("(-assumed +stored):\n%s", diff)
	}
}

func TestContainerRecords(t *testing.T) {
	t.Parallel()
	const file = `
name: my_shop
services:
  front_end:
    image: web
    container_name: store
    environment: {PASSWORD: hunter2}
    command: serve hunter2
    labels: {"caddy.@denied.not": "remote_ip 10.0.0.0/8"}
    expose: ["53/udp", "9000-9001"]
    ports: ["127.0.0.1:8000:80"]
    healthcheck: {test: "true"}
    networks: {default: {}, edge: {priority: 1, aliases: [www]}}
  helper: {image: helper, network_mode: "service:front_end"}
  home: {image: home, network_mode: host}
networks:
  edge: {external: true, name: web}
`
	m, err := convertInCluster(t, file, Discovery{}, Discovery{})
	if err != nil {
		t.Fatal(err)
	}

	fromImage := discovery.Port{Number: 8080, Protocol: "tcp"}
	for service, want := range map[string][]discovery.Container{
		"front_end": {{
			Project: "my_shop", Service: "front_end", Name: "store", Image: "web", Checked: true,
			Labels: map[string]string{"caddy.@denied.not": "remote_ip 10.0.0.0/8"},
			Ports: []discovery.Port{
				{Number: 53, Protocol: "udp"},
				{Number: 80, Protocol: "tcp", HostIP: "127.0.0.1", HostPort: 8000},
				fromImage,
				{Number: 9000, Protocol: "tcp"},
				{Number: 9001, Protocol: "tcp"},
			},
			NetworkMode: "web", Networks: []discovery.Network{{Name: "web", Aliases: []string{"www"}}, {Name: "my_shop_default"}},
		}, {
			Project: "my_shop", Service: "helper", Image: "helper", Ports: []discovery.Port{fromImage}, NetworkMode: discovery.ModeShared,
		}},
		"home": {{
			Project: "my_shop", Service: "home", Image: "home", Ports: []discovery.Port{fromImage},
			NetworkMode: discovery.ModeHost, Networks: []discovery.Network{{Name: "host"}},
		}},
	} {
		got, err := discovery.ParseContainers(containerRecord(m, service))
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got):\n%s", service, err, diff)
		}
	}
	if strings.Contains(containerRecord(m, "front_end"), "hunter2") {
		t.Error("the record has a variable or the command")
	}
}

func TestListingRestartsNothing(t *testing.T) {
	t.Parallel()
	const file = "name: shop\nservices:\n  web: {image: web}\n"
	unused := Discovery{FindProxies: func() Proxies {
		t.Error("a project without labels has looked for proxies")
		return Proxies{}
	}}
	before, err := convertInCluster(t, file, unused, Discovery{})
	if err != nil {
		t.Fatal(err)
	}
	after, err := convertInCluster(t, file, Discovery{Listed: true}, Discovery{})
	if err != nil {
		t.Fatal(err)
	}

	if containerRecord(before, "web") != "" || containerRecord(after, "web") == "" {
		t.Errorf("got the records %q and %q, want one only for the listed project", containerRecord(before, "web"), containerRecord(after, "web"))
	}
	if diff := cmp.Diff(before.Workload("web").Template(), after.Workload("web").Template()); diff != "" {
		t.Errorf("the template has changed:\n%s", diff)
	}
}

func TestSocketUsersAreRecognized(t *testing.T) {
	t.Parallel()
	for image, want := range map[string]string{
		"traefik":                              "Traefik",
		"docker.io/library/traefik@sha256:abc": "Traefik",
		"lucaslorentz/caddy-docker-proxy:2.9":  "Caddy",
		"tecnativa/docker-socket-proxy":        "a socket proxy",
		"portainer/portainer-ce:lts":           "Portainer",
		"nginxproxy/nginx-proxy":               "nginx-proxy",
		"jc21/nginx-proxy-manager":             "",
		"registry.test:5000/app:watchtower":    "",
	} {
		var m volumeMount
		m.owner.Image = image
		if got := socketUserOf(m).Program; got != want {
			t.Errorf("%s: got %q, want %q", image, got, want)
		}
	}
}
