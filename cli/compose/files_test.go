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

// made converts a project of these files, and returns its objects by KIND/NAME.
func made(t *testing.T, files map[string]string) map[string]object {
	t.Helper()
	folder := write(t, files)
	manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(folder, "compose.yaml")}, Root: "testdata/machine"})
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]object{}
	for _, o := range manifest.Objects {
		kind, _ := o.Fields["kind"].(string)
		meta, _ := o.Fields["metadata"].(object)
		name, _ := meta["name"].(string)
		if out[kind+"/"+name] != nil {
			t.Errorf("there are two of %s/%s", kind, name)
		}
		out[kind+"/"+name] = o.Fields
	}
	return out
}

func TestMountedFilesAreSecrets(t *testing.T) {
	objects := made(t, map[string]string{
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
		"Secret/password-file": "b25l", "Secret/app-conf": "dHdv", "Secret/password": "dGhyZWU=", "ConfigMap/app-conf": "x", // those of the file keep their names
	} {
		data, _ := objects[name]["data"].(object)
		if got := slices.Collect(func(yield func(any) bool) {
			for _, v := range data {
				yield(v)
			}
		}); !slices.Equal(got, []any{want}) {
			t.Errorf("%s has %v, want %s", name, got, want)
		}
	}
	if objects["ConfigMap/localtime"] == nil && objects["ConfigMap/etc-localtime"] == nil {
		t.Errorf("the time zone is no secret, and in none of %v", sortedKeys(objects))
	}
}

// Docker's resolver has the same address here, so nothing is written in its place.
func TestTextsStayAsTheyAre(t *testing.T) {
	const text = "resolver 127.0.0.11 valid=2s; allow 127.0.0.110;"
	objects := made(t, map[string]string{
		"compose.yaml": "services:\n  web:\n    image: web\n    command: [ask, 127.0.0.11]\n    volumes: [./nginx.conf:/n:ro]\n",
		"nginx.conf":   text,
	})
	data, _ := objects["Secret/nginx-conf"]["data"].(object)
	if got, want := data["nginx.conf"], base64.StdEncoding.EncodeToString([]byte(text)); got != want {
		t.Errorf("the file is %v, want %s", got, want)
	}
	if args := containersOf(objects["Deployment/web"])[0].(object)["args"]; !slices.Equal(args.([]any), []any{"ask", "127.0.0.11"}) { //nolint:forcetypeassert // it has them
		t.Errorf("the command is %v", args)
	}
}

func TestMountedFilesKeepWhoMayReadThem(t *testing.T) {
	folder := write(t, map[string]string{"compose.yaml": `
services:
  db:
    image: db
    volumes: [./server.key:/key, ./tls:/tls:ro, ./open.conf:/open]
    secrets: [{source: password, mode: 0400, uid: "999"}, other]
secrets: {password: {file: ./server.key}, other: {file: ./server.key}}
`, "server.key": "key", "open.conf": "x"})
	if err := os.Mkdir(filepath.Join(folder, "tls"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, mode := range map[string]fs.FileMode{"server.key": 0o600, "open.conf": 0o664, "tls/ca.pem": 0o444, "tls/own.key": 0o640, "tls/run": 0o775} {
		at := filepath.Join(folder, name)
		if err := errors.Join(os.WriteFile(at, []byte(name), 0o600), os.Chmod(at, mode)); err != nil {
			t.Fatal(err)
		}
	}
	manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(folder, "compose.yaml")}})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	var owners any
	for _, o := range manifest.Objects {
		if o.Fields["kind"] != "Deployment" {
			continue
		}
		template := o.Fields["spec"].(object)["template"].(object)                 //nolint:forcetypeassert // it has one
		owners = template["metadata"].(object)["annotations"].(object)[fileOwners] //nolint:forcetypeassert // likewise
		for _, v := range template["spec"].(object)["volumes"].([]any) {           //nolint:forcetypeassert // likewise
			source := v.(object)["secret"].(object)                                            //nolint:forcetypeassert // of files, all of them
			got = append(got, fmt.Sprintf("%s %o", v.(object)["name"], source["defaultMode"])) //nolint:forcetypeassert // likewise
			list, _ := source["items"].([]any)
			for _, item := range list {
				if mode := item.(object)["mode"]; mode != nil { //nolint:forcetypeassert // likewise
					got = append(got, fmt.Sprintf("%s %o", item.(object)["path"], mode)) //nolint:forcetypeassert // likewise
				}
			}
		}
	}
	want := []string{"open-conf 644", "secret-other 444", uniqueName("secret-password", "password:999:0") + " 400", "server-key 600", "tls 644", "own.key 640", "run 755"}
	if !slices.Equal(got, want) {
		t.Errorf("the modes are %v, want %v", got, want)
	}
	me := fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid())
	if want := "server-key=" + me + ",tls=" + me; owners != want {
		t.Errorf("the owners are %v, want %s", owners, want)
	}
}

// What writes to a folder of a node must not run twice, as with any other volume.
func TestWhoWritesFoldersOfANodeIsStoppedFirst(t *testing.T) {
	for mount, want := range map[string]any{"/srv/db:/data": "Recreate", "/srv/db:/data:ro": "RollingUpdate", "/proc:/host": "RollingUpdate"} {
		objects := made(t, map[string]string{"compose.yaml": "services: {db: {image: db, volumes: [\"" + mount + "\"]}}\n"})
		spec, _ := objects["Deployment/db"]["spec"].(object)
		strategy, _ := spec["strategy"].(object)
		if strategy["type"] != want {
			t.Errorf("with %s the strategy is %v, want %v", mount, strategy["type"], want)
		}
	}
}

func TestAContainerIsMeantByItsName(t *testing.T) {
	objects := made(t, map[string]string{"compose.yaml": `
services:
  vpn: {image: vpn, container_name: gluetun}
  app: {image: app, network_mode: "container:gluetun"}
`})
	if n := len(containersOf(objects["Deployment/vpn"])); n != 2 {
		t.Errorf("%d containers are in the Pod of vpn, want 2", n)
	}
}

func TestWhoGoesOutByAVPNWaitsForIt(t *testing.T) {
	const file = `services:
  vpn: {image: vpn%s}
  app: {image: app, network_mode: "service:vpn", depends_on: {vpn: {condition: service_healthy}}}
`
	objects := made(t, map[string]string{"compose.yaml": strings.Replace(file, "%s", ", healthcheck: {test: [CMD, up]}", 1)})
	spec, _ := objects["Deployment/vpn"]["spec"].(object)
	pod, _ := spec["template"].(object)["spec"].(object) //nolint:forcetypeassert // each has one
	before, _ := pod["initContainers"].([]any)
	if len(before) != 1 || len(containersOf(objects["Deployment/vpn"])) != 1 {
		t.Fatalf("the Pod has the containers %v before %v", before, pod["containers"])
	}
	if vpn, _ := before[0].(object); vpn["name"] != "vpn" || vpn["restartPolicy"] != "Always" || vpn["startupProbe"] == nil {
		t.Errorf("first runs %v, want vpn until it is healthy, and on", vpn)
	}
	const want = "compose.yaml:3: app waits until vpn is healthy, but neither the file nor its image has a health check"
	if _, err := convertWithImage(t, Image{}, map[string]string{"compose.yaml": strings.Replace(file, "%s", "", 1)}); err == nil || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func containersOf(deployment object) []any {
	spec, _ := deployment["spec"].(object)
	template, _ := spec["template"].(object)
	pod, _ := template["spec"].(object)
	containers, _ := pod["containers"].([]any)
	return containers
}

func TestAMissingFolderIsTold(t *testing.T) {
	folder := write(t, map[string]string{
		"compose.yaml": "services:\n  web:\n    image: web\n    volumes: [./cert:/certs:ro, ./data:/data]\n",
		"certs":        "x",
	})
	manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(folder, "compose.yaml")}, Root: "testdata/machine"})
	if err != nil {
		t.Fatal(err)
	}
	var told []string
	for _, w := range manifest.Warnings {
		if strings.Contains(w.Text, "there is no folder") {
			told = append(told, w.Text)
		}
	}
	if len(told) != 1 || !strings.Contains(told[0], "cert: an empty one is mounted") || !strings.Contains(told[0], "did you mean certs?") {
		t.Errorf("told %q, want that ./cert is missing, and the name of the one beside it", told)
	}
}
