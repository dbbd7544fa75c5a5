package traefik

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

const rule = "Host(`{{ index .Labels \"com.docker.compose.project\" }}.example.com`)"

func TestDefaultRule(t *testing.T) {
	t.Parallel()
	const flag = "--providers.docker.defaultRule=" + rule
	for name, tc := range map[string]struct {
		arg, variable string
		file, text    string // below /etc/traefik
		want          string
	}{
		"no configuration":    {want: builtinRule},
		"flag":                {arg: flag, want: rule},
		"variable":            {variable: "TRAEFIK_PROVIDERS_DOCKER_DEFAULTRULE=" + rule, want: rule},
		"YAML":                {file: "traefik.yml", text: "providers:\n  docker:\n    defaultRule: '" + rule + "'", want: rule},
		"TOML":                {file: "traefik.toml", text: "[providers.docker]\n  defaultRule = " + strconv.Quote(rule) + " # all", want: rule},
		"another file":        {arg: "--configFile=/etc/traefik/own.yml", file: "own.yml", text: "providers: {docker: {defaultrule: '" + rule + "'}}", want: rule},
		"a file hides a flag": {arg: flag, file: "traefik.yaml", text: "providers: {docker: {}}", want: builtinRule},
		"an invalid file":     {file: "traefik.yml", text: "{", want: builtinRule},
	} {
		dir := t.TempDir()
		if tc.file != "" {
			if err := os.WriteFile(filepath.Join(dir, tc.file), []byte(tc.text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c := dockerengine.Container{
			Config: &container.Config{Image: "traefik:v3", Cmd: []string{tc.arg}, Env: []string{tc.variable}},
			Mounts: []dockerengine.Mount{{Source: dir, Destination: "/etc/traefik"}},
		}
		if got := DefaultRule(c); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}

	if got := DefaultRule(dockerengine.Container{Config: &container.Config{Image: "traefik/whoami"}}); got != "" {
		t.Errorf("another program has the rule %q", got)
	}
}

func TestHost(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		rule, labels, port string
		want               string
		fails              bool
	}{
		"a label of Compose":      {rule: rule, labels: "traefik.enable=true", want: "shop.example.com"},
		"the built-in rule":       {rule: builtinRule, labels: "traefik.enable=true", want: "web-app-shop"},
		"functions":               {rule: "Host(`{{ .ContainerName | splitList \"-\" | first }}.test`)", labels: "traefik.enable=true", want: "shop.test"},
		"an unknown function":     {rule: "Host(`{{ .Name | sha1sum }}`)", labels: "traefik.enable=true", fails: true},
		"a router without a rule": {rule: rule, labels: "traefik.http.routers.a.rule=x traefik.http.routers.b.tls=true", want: "shop.example.com"},
		"a router with a rule":    {rule: rule, labels: "traefik.http.routers.a.rule=x traefik.http.routers.a.tls=true"},
		"a TCP router":            {rule: rule, labels: "traefik.enable=true traefik.tcp.routers.a.rule=x"},
		"disabled":                {rule: rule, labels: "traefik.enable=false", port: "80/tcp"},
		"a site without labels":   {rule: rule, port: "80/tcp", want: "shop.example.com"},
		"a database":              {rule: rule, port: "5432/tcp"},
	} {
		config := &container.Config{Labels: map[string]string{dockerengine.LabelProject: "shop", dockerengine.LabelService: "web_app"}}
		for label := range strings.FieldsSeq(tc.labels) {
			key, value, _ := strings.Cut(label, "=")
			config.Labels[key] = value
		}
		if tc.port != "" {
			config.ExposedPorts = network.PortSet{network.MustParsePort(tc.port): {}}
		}

		got, err := Host(tc.rule, dockerengine.Container{Name: "shop-web_app-1", Config: config})
		if got != tc.want || (err != nil) != tc.fails {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, tc.want)
		}
	}
}
