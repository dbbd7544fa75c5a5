package compose

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// convertObjects converts a project with the given files and returns its objects by KIND/NAME.
func convertObjects(t *testing.T, files map[string]string) map[string]object {
	t.Helper()
	dir := writeProject(t, files)
	manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Root: "testdata/machine"})
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]object{}
	for _, o := range manifest.Objects {
		kind, _ := o.Fields["kind"].(string)
		meta, _ := o.Fields["metadata"].(object)
		name, _ := meta["name"].(string)
		if out[kind+"/"+name] != nil {
			t.Errorf("duplicate object %s/%s", kind, name)
		}
		out[kind+"/"+name] = o.Fields
	}
	return out
}

func TestMountedFilesAreSecrets(t *testing.T) {
	objects := convertObjects(t, map[string]string{
		"compose.yaml": `
services:
  web:
    image: web
    volumes: [./password:/a, ./app.conf:/b:ro, /etc/localtime:/etc/localtime:ro]
    secrets: [password]
    configs: [app.conf]
secrets: {password: {file: ./other}}
configs: {app.conf: {content: x}}
`,
		"password": "one", "app.conf": "two", "other": "three",
	})
	for name, want := range map[string]string{
		"Secret/password-file": "b25l", "Secret/app-conf": "dHdv", "Secret/password": "dGhyZWU=", "ConfigMap/app-conf": "x", // declared secrets and configs keep their names
	} {
		data, _ := objects[name]["data"].(object)
		if got := slices.Collect(func(yield func(any) bool) {
			for _, v := range data {
				yield(v)
			}
		}); !slices.Equal(got, []any{want}) {
			t.Errorf("%s contains %v, want %s", name, got, want)
		}
	}
	if objects["ConfigMap/localtime"] == nil && objects["ConfigMap/etc-localtime"] == nil {
		t.Errorf("got objects %v, want a ConfigMap for the time zone", sortedKeys(objects))
	}
}

// skein's DNS resolver has the same address as Docker's, so mounted files and commands that contain
// the address must not be rewritten.
func TestResolverAddressNotRewritten(t *testing.T) {
	const text = "resolver 127.0.0.11 valid=2s; allow 127.0.0.110;"
	objects := convertObjects(t, map[string]string{
		"compose.yaml": "services:\n  web:\n    image: web\n    command: [ask, 127.0.0.11]\n    volumes: [./nginx.conf:/n:ro]\n",
		"nginx.conf":   text,
	})
	data, _ := objects["Secret/nginx-conf"]["data"].(object)
	if got, want := data["nginx.conf"], base64.StdEncoding.EncodeToString([]byte(text)); got != want {
		t.Errorf("file content = %v, want %s", got, want)
	}
	if args := podContainers(objects["Deployment/web"])[0].(object)["args"]; !slices.Equal(args.([]any), []any{"ask", "127.0.0.11"}) {
		t.Errorf("args = %v, want [ask 127.0.0.11]", args)
	}
}

func TestMountedFilesKeepModeAndOwner(t *testing.T) {
	dir := writeProject(t, map[string]string{"compose.yaml": `
services:
  db:
    image: db
    volumes: [./server.key:/key, ./tls:/tls:ro, ./open.conf:/open]
    secrets: [{source: password, mode: 0400, uid: "999"}, other]
secrets: {password: {file: ./server.key}, other: {file: ./server.key}}
`, "server.key": "key", "open.conf": "x"})
	if err := os.Mkdir(filepath.Join(dir, "tls"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, mode := range map[string]fs.FileMode{"server.key": 0o600, "open.conf": 0o664, "tls/ca.pem": 0o444, "tls/own.key": 0o640, "tls/run": 0o775} {
		at := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(at, []byte(name), 0o600), os.Chmod(at, mode)); err != nil {
			t.Fatal(err)
		}
	}
	manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	var owners any
	for _, o := range manifest.Objects {
		if o.Fields["kind"] != "Deployment" {
			continue
		}
		template := o.Fields["spec"].(object)["template"].(object)
		owners = template["metadata"].(object)["annotations"].(object)[fileOwners]
		for _, v := range template["spec"].(object)["volumes"].([]any) {
			source := v.(object)["secret"].(object)
			got = append(got, fmt.Sprintf("%s %o", v.(object)["name"], source["defaultMode"]))
			list, _ := source["items"].([]any)
			for _, item := range list {
				if mode := item.(object)["mode"]; mode != nil {
					got = append(got, fmt.Sprintf("%s %o", item.(object)["path"], mode))
				}
			}
		}
	}
	want := []string{"open-conf 644", "secret-other 444", uniqueName("secret-password", "password:999:0") + " 400", "server-key 600", "tls 644", "own.key 640", "run 755"}
	if !slices.Equal(got, want) {
		t.Errorf("modes = %v, want %v", got, want)
	}
	currentUser := fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid())
	if want := "server-key=" + currentUser + ",tls=" + currentUser; owners != want {
		t.Errorf("owners = %v, want %s", owners, want)
	}
}

// As with any other volume, two Pods must not write to a host path at the same time.
func TestWritableHostPathUsesRecreate(t *testing.T) {
	for mount, want := range map[string]any{"/srv/db:/data": "Recreate", "/srv/db:/data:ro": "RollingUpdate", "/proc:/host": "RollingUpdate"} {
		objects := convertObjects(t, map[string]string{"compose.yaml": "services: {db: {image: db, volumes: [\"" + mount + "\"]}}\n"})
		spec, _ := objects["Deployment/db"]["spec"].(object)
		strategy, _ := spec["strategy"].(object)
		if strategy["type"] != want {
			t.Errorf("%s: strategy = %v, want %v", mount, strategy["type"], want)
		}
	}
}

func TestNetworkModeResolvesContainerName(t *testing.T) {
	objects := convertObjects(t, map[string]string{"compose.yaml": `
services:
  vpn: {image: vpn, container_name: gluetun}
  app: {image: app, network_mode: "container:gluetun"}
`})
	if n := len(podContainers(objects["Deployment/vpn"])); n != 2 {
		t.Errorf("got %d containers in the vpn Pod, want 2", n)
	}
}

func TestSharedNetworkWaitsForHealthySidecar(t *testing.T) {
	const file = `services:
  vpn: {image: vpn%s}
  app: {image: app, network_mode: "service:vpn", depends_on: {vpn: {condition: service_healthy}}}
`
	objects := convertObjects(t, map[string]string{"compose.yaml": strings.Replace(file, "%s", ", healthcheck: {test: [CMD, up]}", 1)})
	spec, _ := objects["Deployment/vpn"]["spec"].(object)
	pod, _ := spec["template"].(object)["spec"].(object)
	initContainers, _ := pod["initContainers"].([]any)
	if len(initContainers) != 1 || len(podContainers(objects["Deployment/vpn"])) != 1 {
		t.Fatalf("got init containers %v and containers %v, want one of each", initContainers, pod["containers"])
	}
	if vpn, _ := initContainers[0].(object); vpn["name"] != "vpn" || vpn["restartPolicy"] != "Always" || vpn["startupProbe"] == nil {
		t.Errorf("init container = %v, want vpn as a sidecar with a startup probe", vpn)
	}
	const want = "compose.yaml:3: app waits until vpn is healthy, but that service has no health check in the Compose file or in its image"
	if _, err := convertWithImage(t, Image{}, map[string]string{"compose.yaml": strings.Replace(file, "%s", "", 1)}); err == nil || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func podContainers(deployment object) []any {
	spec, _ := deployment["spec"].(object)
	template, _ := spec["template"].(object)
	pod, _ := template["spec"].(object)
	containers, _ := pod["containers"].([]any)
	return containers
}

func TestMissingDirectoryWarning(t *testing.T) {
	dir := writeProject(t, map[string]string{
		"compose.yaml": "services:\n  web:\n    image: web\n    volumes: [./cert:/certs:ro, ./data:/data]\n",
		"certs":        "x",
	})
	manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Root: "testdata/machine"})
	if err != nil {
		t.Fatal(err)
	}
	var warnings []string
	for _, w := range manifest.Warnings {
		if strings.Contains(w.Text, "does not exist") {
			warnings = append(warnings, w.Text)
		}
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "cert does not exist, so an empty read-only directory is mounted") || !strings.Contains(warnings[0], "did you mean certs?") {
		t.Errorf("got warnings %q, want one that reports ./cert as missing and suggests certs", warnings)
	}
}
