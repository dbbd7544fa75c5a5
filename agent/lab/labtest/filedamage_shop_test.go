//go:build lab

package labtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
)

var sweptProject = map[string]string{
	"compose.yaml": `
name: shop
services:
  web:
    image: shell:1
    restart: always
    command: [sh, -c, 'echo started; busybox httpd -f -p 8080 -h /site']
    expose: [8080]
    environment: {TOKEN: "${TOKEN}"}
    labels: {skein.dev/host: shop.internal}
    secrets: [password]
    volumes: [db:/db, ./site:/site]
secrets: {password: {file: ./password}}
volumes: {db: {}}`,
	".env":            "TOKEN=token-1\n",
	"password":        "password-1\n",
	"site/index.html": "first-page",
	"passphrase":      "a long passphrase\n",
}

// sweptStore has the kinds of storage that the project lacks. The files "unread" take the damage that
// skein cannot notice.
const sweptStore = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: store}
spec:
  initContainers:
  - {name: init, image: "shell:1", command: [sh, -c, "true"]}
  containers:
  - name: store
    image: shell:1
    command: [sh, -c, "echo text | tee /unread /scratch/unread; sleep 1d"]
    volumeMounts: [{name: files, mountPath: /files}, {name: scratch, mountPath: /scratch}, {name: host, mountPath: /host}]
  volumes:
  - {name: files, persistentVolumeClaim: {claimName: files}}
  - {name: scratch, emptyDir: {}}
  - {name: host, hostPath: {path: %s}}
`

// Texts that mark the data in the volume db, and in its snapshot.
const (
	currentOrders = "orders=1000"
	earlierOrders = "orders=500"
)

// A sweptShop is a lab whose data directories have as many kinds of files as possible. All Pods start
// on n1.
type sweptShop struct {
	checkout

	nodeNames []string
	saved     string // copies of the data directories
	image     string // the archive of shell:1
	topLayer  string // the hexadecimal digest of its small layer
	db        string // the ID of that volume
	way       string // of the present damage
	roots     *x509.CertPool
}

func startSweptShop(t *testing.T, nodes int) *sweptShop {
	l := newLab(t)
	l.lab("up", "--nodes", "1", "--port", fmt.Sprint(l.port))
	s := &sweptShop{checkout: checkout{l, l.writeProjectFiles(sweptProject)}, nodeNames: threeNodes[:nodes], saved: t.TempDir()}

	// Only a cluster that was recovered has generation files and, at this size, a Raft snapshot.
	s.sh(s.recoverCommand())
	s.await(mirrorTimeout, "a write", func() string { return s.try("node", "uncordon", "n1").failure() })

	s.importImage()
	s.skein("label", "namespace", "default", "pod-security.kubernetes.io/enforce=privileged", "--overwrite")
	s.apply(fmt.Sprintf(sweptStore, s.path))
	s.sh("skein exec store -- sh -c 'echo stored | tee /files/stock /files/unread; sync'")

	s.sh("skein volume mirror --default; skein apply -q")
	s.db = s.mirroredIn("shop", "db").id

	if nodes > 1 {
		l.lab("up", "--nodes", fmt.Sprint(nodes))
		s.awaitCluster()
		s.await(mirrorTimeout, "the mirrors", s.checkCopies)
		s.await(mirrorTimeout, "a replica", func() string { return s.try("volume", "copy", "files").failure() })
	}

	s.sh("echo -n second-page >site/index.html; skein apply -q")
	s.writeOrders(earlierOrders)
	s.sh("skein volume snapshot db -n shop --name kept")
	s.writeOrders(currentOrders)
	s.await(mirrorTimeout, "the snapshot", s.checkSnapshot)

	s.sh("skein volume backup db db.backup -n shop")
	s.sh("skein backup create backups --incremental --passphrase-file passphrase")
	lastWrite := time.Now()

	s.roots = x509.NewCertPool()
	s.roots.AppendCertsFromPEM([]byte(s.skein("router", "ca")))
	s.awaitIntact()
	s.awaitAllKinds()
	time.Sleep(time.Until(lastWrite.Add(time.Minute))) // until the volumes' checksums are durable
	return s
}

func (s *sweptShop) recoverCommand() string {
	return fmt.Sprintf("skeind lab exec --name %s n1 -- %s recover --data-dir %s --yes", name, filepath.Join(bin, "skeind"), s.dataDir("n1"))
}

// importImage imports an image that no registry has.
func (s *sweptShop) importImage() {
	busybox := hostPrograms(s.T, "busybox")["bin/busybox"]
	base, err := mutate.AppendLayers(empty.Image, guideLayer(s.T, map[string]string{"bin/sh": busybox, "bin/busybox": busybox}))
	s.check(err)

	version := s.writeProjectFiles(map[string]string{"version": "image-1\n"})
	top := guideLayer(s.T, map[string]string{"version": filepath.Join(version, "version")})
	digest, err := top.Digest()
	s.check(err)

	s.topLayer = digest.Hex
	s.image = saveGuideImage(s.T, "shell:1", base, top, v1.Config{Env: []string{"PATH=/bin"}, StopSignal: "SIGKILL"})
	s.skein("image", "import", s.image)
}

// writeOrders overwrites the file in place, so that the image of the volume has only one version.
func (s *sweptShop) writeOrders(text string) {
	s.sh("skein exec web -- sh -c 'echo " + text + " 1<>/db/orders; sync'")
}

// awaitAllKinds waits for the files that are written in the background.
func (s *sweptShop) awaitAllKinds() {
	for _, batch := range fileKinds {
		for _, k := range batch.kinds {
			s.await(mirrorTimeout, "a file of the kind "+k.name, func() string {
				if _, paths := s.filesOf(k); len(paths) == 0 && k.resultOn(len(s.nodeNames)) != nil {
					return "there is none"
				}
				return ""
			})
		}
	}
}

// in returns the shop for use in a subtest.
func (s *sweptShop) in(t *testing.T) *sweptShop {
	sub := *s
	sub.lab = &lab{T: t, port: s.port, config: s.config, dir: s.dir}
	t.Cleanup(func() {
		if t.Failed() {
			sub.logDiagnostics()
		}
	})
	return &sub
}

// powerOff stops all nodes at one instant, as far as they can tell.
func (s *sweptShop) powerOff() {
	s.Helper()
	if len(s.nodeNames) > 1 {
		s.lab.lab("partition", s.nodeNames...)
	}
	for _, node := range s.nodeNames {
		s.cutPower(node)
	}
}

func (s *sweptShop) powerOn() {
	s.Helper()
	s.lab.lab("heal")
}

func (s *sweptShop) copyDir(from, to string) {
	s.Helper()
	if got := s.do(exec.Command("cp", "--archive", "--sparse=always", from, to)); got.code != 0 {
		s.Fatal(got.err)
	}
}

func (s *sweptShop) saveDisks() {
	s.Helper()
	s.powerOff()
	for _, node := range s.nodeNames {
		// The lab's nodes share the host's boot ID, so they would take a power cut for an agent crash.
		s.check(os.WriteFile(filepath.Join(s.dataDir(node), "images", "open-in"), []byte("an earlier boot"), 0o600))
		s.copyDir(s.dataDir(node), filepath.Join(s.saved, node))
	}
}

// restoreDisks leaves the nodes powered off, with empty logs.
func (s *sweptShop) restoreDisks() {
	s.Helper()
	s.powerOff()
	for _, node := range s.nodeNames {
		s.check(os.RemoveAll(s.dataDir(node)))
		s.copyDir(filepath.Join(s.saved, node), s.dataDir(node))
		s.check(os.Truncate(filepath.Join(s.dir, node, "agent.log"), 0))
	}
}

// awaitRunning waits until the shop serves its route from all its copies, without reading its orders.
func (s *sweptShop) awaitRunning() {
	s.Helper()
	s.await(mirrorTimeout, "the shop to run", func() string { return s.checkRoute() + s.checkCopies() })
}

// awaitIntact waits until the shop has all its data, serves its route, and has no problem.
func (s *sweptShop) awaitIntact() {
	s.Helper()
	s.await(mirrorTimeout, "the shop to be intact", func() string {
		for _, check := range []func() string{s.checkRoute, s.checkData, s.checkSecret, s.checkCopies, s.checkStatus, s.checkContainers} {
			if missing := check(); missing != "" {
				return missing
			}
		}
		return ""
	})
}

// differs runs a command on n1, and compares the words that it prints.
func (s *sweptShop) differs(want string, args ...string) string {
	got := s.tryOn("n1", args...)
	if strings.Join(strings.Fields(got.out), " ") != want {
		return fmt.Sprintf("skein %s printed %q, want %q\n%s", strings.Join(args, " "), got.out, want, got.err)
	}
	return ""
}

func (s *sweptShop) checkData() string {
	const script = "cat /db/orders /run/secrets/password /version; echo $TOKEN"
	return s.differs(currentOrders+" password-1 image-1 token-1", "exec", "deploy/web", "-n", "shop", "--", "sh", "-c", script) +
		s.differs("stored", "exec", "store", "--", "sh", "-c", "cat /files/stock")
}

// checkSecret needs the sealing key.
func (s *sweptShop) checkSecret() string {
	want := base64.StdEncoding.EncodeToString([]byte(sweptProject["password"]))
	return s.differs(want, "get", "secret", "password", "-n", "shop", "-o", "jsonpath={.data.password}")
}

// checkRoute requests the site from each node, and verifies its certificate.
func (s *sweptShop) checkRoute() string {
	for i, node := range s.nodeNames {
		dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return s.onHost(node).Dial(ctx, network, net.JoinHostPort(labAddresses[i], "443"))
		}
		transport := &http.Transport{DialContext: dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: s.roots}}

		page, err := getBody(&http.Client{Transport: transport, Timeout: time.Second}, "https://shop.internal/")
		if err != nil || page != "second-page" {
			return fmt.Sprintf("%s serves %q, %v", node, page, err)
		}
	}
	return ""
}

// checkCopies checks that the mirrored volumes have their mirrors.
func (s *sweptShop) checkCopies() string {
	if list := s.tryOn("n1", "volume", "ls", "-n", "shop"); len(s.nodeNames) > 1 && strings.Count(list.out, ": in sync") != 2 {
		return "not in sync:\n" + list.out + list.err
	}
	return ""
}

// checkStatus allows the warnings about repairs.
func (s *sweptShop) checkStatus() string {
	got := s.tryOn("n1", "status", "-o", "json")
	var status struct {
		Voters   []string
		Problems []struct{ Summary string }
	}
	if err := json.Unmarshal([]byte(got.out), &status); err != nil {
		return err.Error() + ": " + got.err
	}

	for _, problem := range status.Problems {
		if !repairWarning.MatchString(problem.Summary) {
			return "status reports: " + problem.Summary
		}
	}
	return cmp.Diff(s.nodeNames, slices.Sorted(slices.Values(status.Voters)))
}

// checkContainers checks that no container runs twice.
func (s *sweptShop) checkContainers() string {
	var running []string
	for _, node := range s.nodeNames {
		for cgroup := range processes(s.T, node) {
			container, _, _ := strings.Cut(filepath.Base(cgroup), ".")
			if container == "web" || container == "store" {
				running = append(running, container)
			}
		}
	}
	slices.Sort(running)
	return cmp.Diff([]string{"store", "web"}, running)
}

// checkSnapshot reads the snapshot, and checks that every copy has it.
func (s *sweptShop) checkSnapshot() string {
	path := filepath.Join(s.TempDir(), "orders")
	got := s.tryOn("n1", "cp", "shop/db@kept:orders", path)
	if text, _ := os.ReadFile(path); strings.TrimSpace(string(text)) != earlierOrders {
		return fmt.Sprintf("the snapshot has %q\n%s", text, got.err)
	}

	nodes := s.tryOn("n1", "volume", "snapshot", "db", "-n", "shop", "--list", "-o", "json")
	var list struct {
		Items []struct {
			Name  string
			Nodes []string
		}
	}
	if err := json.Unmarshal([]byte(nodes.out), &list); err != nil {
		return err.Error() + ": " + nodes.err
	}
	for _, item := range list.Items {
		if item.Name == "kept" && len(item.Nodes) == min(2, len(s.nodeNames)) {
			return ""
		}
	}
	return "a copy lacks the snapshot: " + nodes.out
}
