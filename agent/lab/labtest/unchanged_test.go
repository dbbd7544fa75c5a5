//go:build lab

package labtest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// unflushedWindow is the age up to which a power cut may lose a file that was written without fsync.
	unflushedWindow = 3 * time.Second
	// itemRate is the number of items of each kind that are sent in a second.
	itemRate = 5

	survivalWarning = "would not survive the loss of a node"
)

const unchangedShop = `
name: shop
services:
  web:
    image: python:3.11
    command: python3 /app.py
    ports: ["8102:8080"]
    volumes: ["./app.py:/app.py:ro", "./uploads:/uploads"]
    depends_on: [db, redis]
  worker:
    image: python:3.11
    command: python3 /app.py worker
    volumes: ["./app.py:/app.py:ro", "./uploads:/uploads:ro"]
    depends_on: [redis]
  db:
    image: postgres:18
    volumes: ["data:/var/lib/postgresql"]
  redis:
    image: redis:7
volumes:
  data:
`

// TestUnchangedComposeFilesSurvivePowerCuts applies two Compose files that say nothing about skein,
// and cuts the power of each node in turn. Every volume therefore fails over at least once.
func TestUnchangedComposeFilesSurvivePowerCuts(t *testing.T) {
	l := startLab(t, 3, "--disk", "6G")
	l.awaitCluster()
	l.skein("volume", "mirror", "--default")
	projects := l.writeUnchangedProjects()
	for _, dir := range projects {
		if out := l.show("apply", "-f", dir, "--timeout", "5m"); strings.Contains(out, survivalWarning) || strings.Contains(out, "instead of a mirrored volume") {
			t.Errorf("apply of %s warns about its volumes", dir)
		}
	}

	var claims corev1.PersistentVolumeClaimList
	l.object(&claims, "pvc", "-A")
	if len(claims.Items) != 4 {
		t.Fatalf("got %d claims, want 4: two databases, the VOLUME of Redis and ./uploads", len(claims.Items))
	}

	addresses := map[string]string{}
	for _, n := range l.nodes() {
		addresses[n.Name] = n.Status.Addresses[0].Address
	}
	var node atomic.Value // the address of the node that receives the requests
	node.Store(addresses["n2"])
	client := l.client("10.213.0.240").Client(false)
	uploads := l.sendItems(client, &node, ":8102/uploads")
	streams := []*itemStream{
		l.sendItems(client, &node, ":8101/orders"),
		l.sendItems(client, &node, ":8102/orders"),
		l.sendItems(client, &node, ":8102/jobs"),
		uploads,
	}

	for _, victim := range threeNodes {
		l.awaitCluster()
		for _, claim := range claims.Items {
			mirrored{l, claim.Name, claim.Spec.VolumeName}.awaitInSync()
		}
		node.Store(addresses[l.other(victim)])
		cut := l.predictPowerCut(victim)

		// Some uploads must be older than the window, but too young for the kernel's own write-back.
		start := time.Now()
		for _, s := range streams {
			s.awaitItems(start, itemRate*int((unflushedWindow+2*time.Second)/time.Second))
		}

		start = time.Now()
		cut.kill()
		end := time.Now()
		uploads.excuse(start.Add(-unflushedWindow), end)
		for _, s := range streams {
			s.awaitItems(end, 1)
		}
		t.Logf("all services work %.1f s after the power cut of %s", time.Since(start).Seconds(), victim)
		for _, s := range streams {
			s.verify()
		}
		l.lab("heal")
	}

	l.awaitCluster()
	for _, claim := range claims.Items {
		mirrored{l, claim.Name, claim.Spec.VolumeName}.awaitInSync()
	}
	for _, dir := range projects {
		out := l.show("apply", "-f", dir)
		if regexp.MustCompile(`(?m) (created|configured)$|mirrored|` + survivalWarning).MatchString(out) {
			t.Errorf("the second apply of %s changes objects or warns", dir)
		}
	}
}

// TestApplyWarnsAboutAVolumeThatIsNotMirrored also follows the warning's advice.
func TestApplyWarnsAboutAVolumeThatIsNotMirrored(t *testing.T) {
	l := startLab(t, 3)
	l.awaitCluster()
	l.skein("volume", "mirror", "--default")
	dir := l.writeProjectFiles(map[string]string{"compose.yaml": `
name: shop
services:
  db: {image: "skein/demo:v1", volumes: ["data:/data"]}
  search: {image: "skein/demo:v1", volumes: ["index:/index"]}
volumes:
  data:
  index: {x-skein: {mirrored: false}}
`})

	const want = "warning: deployment/search " + survivalWarning + ": claim index is not mirrored\n" +
		`hint: run "skein volume mirror index -n shop"; also remove "mirrored: false" (the annotation skein.dev/mirrored) from index in the file` + "\n"
	if out := l.show("apply", "-f", dir); !strings.HasSuffix(out, want) {
		t.Errorf("apply does not end with\n%s", want)
	}
	if out := l.show("apply", "-f", dir); out != "project shop unchanged\n" {
		t.Error("an unchanged apply prints more than one line")
	}

	l.skein("volume", "mirror", "index", "-n", "shop")
	if out := l.show("apply", "-f", dir); strings.Contains(out, survivalWarning) {
		t.Error("apply still warns after the conversion")
	}
}

// Both applies below bind claims before any service starts, which must not cost them their mirrors.
func TestVolumesAddedToAProjectAreMirrored(t *testing.T) {
	l := startLab(t, 3)
	l.awaitCluster()
	l.skein("volume", "mirror", "--default")

	const services = `
name: shop
volumes: {data: {}, logs: {}, dumps: {}}
services:
  db: {image: "skein/demo:v1", volumes: ["data:/data", "logs:/logs"]}
  viewer: {image: "skein/demo:v1", volumes: ["logs:/logs:ro"]}
`
	const added = `  backup: {image: "skein/demo:v1", volumes: ["data:/data:ro", "dumps:/dumps"]}`
	dir := l.TempDir()
	for _, text := range []string{services, services + added} {
		l.check(os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(text), 0o644))
		if out := l.show("apply", "-f", dir); strings.Contains(out, survivalWarning) {
			t.Error("apply warns about its volumes")
		}
	}

	var dumps corev1.PersistentVolumeClaim
	l.object(&dumps, "pvc", "dumps", "-n", "shop")
	mirrored{l, dumps.Name, dumps.Spec.VolumeName}.awaitInSync()
}

// writeProjectFiles writes files to a new directory, and returns its path.
func (l *lab) writeProjectFiles(files map[string]string) string {
	l.Helper()
	dir := l.TempDir()
	for name, text := range files {
		l.check(os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		l.check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	return dir
}

// writeUnchangedProjects imports stand-ins for the images of the tutorial and of unchangedShop, and
// returns the directories of both projects.
func (l *lab) writeUnchangedProjects() []string {
	l.Helper()
	app, err := os.ReadFile("testdata/unchanged/app.py")
	l.check(err)
	page, err := os.ReadFile(guideRepo + "/docs/start/first-application.md")
	l.check(err)
	tutorial := regexp.MustCompile("(?s)```yaml\n(# compose\\.yaml\n.*?)```").FindSubmatch(page)
	if tutorial == nil || strings.Contains(string(tutorial[1]), "skein") {
		l.Fatalf("the tutorial has no compose.yaml, or one that mentions skein: %q", tutorial)
	}

	python := l.debianImage("python")
	reader := l.withFile(python, entry{"usr/bin/miniflux", 0o755, app})
	reader.config.Config.Cmd = []string{"/usr/bin/miniflux"}
	db := l.databaseImage(l.debianImage("postgres"), "trust-entrypoint.sh", "/var/lib/postgresql")
	db.config.Config.Env = append(db.config.Config.Env, "POSTGRES_HOST_AUTH_METHOD=trust") // app.py sends no password
	l.importImages(map[string]imageSpec{
		"python:3.11":              python,
		"miniflux/miniflux:2.2.17": reader,
		"postgres:18":              db,
		"redis:7":                  l.databaseImage(l.debianImage("redis"), "redis-entrypoint.sh", "/data"),
	})

	return []string{
		l.writeProjectFiles(map[string]string{
			"compose.yaml":          string(tutorial[1]),
			"compose.override.yaml": `services: {web: {ports: ["8101:8080"]}}`, // in place of the tutorial's domain
			".env":                  "DB_PASSWORD=a\nADMIN_PASSWORD=b\n",
		}),
		l.writeProjectFiles(map[string]string{
			"compose.yaml": unchangedShop,
			"app.py":       string(app),
			"uploads/0":    strings.Repeat("0\n", 4096),
		}),
	}
}

// An itemStream sends numbered items of one kind to testdata/unchanged/app.py, without retries.
type itemStream struct {
	l      *lab
	client *http.Client
	node   *atomic.Value // its address
	path   string        // starts with the port

	mu      sync.Mutex
	sent    int
	acked   []order
	lastErr error
}

func (l *lab) sendItems(client *http.Client, node *atomic.Value, path string) *itemStream {
	s := &itemStream{l: l, client: client, node: node, path: path}
	l.Cleanup(sendAtRateFor(itemRate, 15*time.Minute, s.send).stop)
	return s
}

func (s *itemStream) url() string { return fmt.Sprint("http://", s.node.Load(), s.path) }

func (s *itemStream) send() (*http.Response, error) {
	s.mu.Lock()
	s.sent++
	item := order{number: s.sent, sent: time.Now()}
	s.mu.Unlock()

	req, err := http.NewRequest(http.MethodPut, s.url()+"/"+strconv.Itoa(item.number), nil)
	if err != nil {
		return nil, err
	}
	resp, err := s.client.Do(req)
	item.acked = time.Now()

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err != nil:
		s.lastErr = err
	case resp.StatusCode != http.StatusOK:
		s.lastErr = fmt.Errorf("status %d", resp.StatusCode)
	default:
		s.acked = append(s.acked, item)
	}
	return resp, err
}

// awaitItems waits until a number of items are acknowledged that were sent after start.
func (s *itemStream) awaitItems(start time.Time, want int) {
	s.l.Helper()
	s.l.await(mirrorTimeout, s.path+" to be acknowledged", func() string {
		s.mu.Lock()
		defer s.mu.Unlock()

		recent := slices.DeleteFunc(slices.Clone(s.acked), func(item order) bool { return item.sent.Before(start) })
		if len(recent) < want {
			return fmt.Sprintf("got %d of %d; the last error is %v", len(recent), want, s.lastErr)
		}
		return ""
	})
}

// excuse forgets the acknowledged items whose requests overlap a period.
func (s *itemStream) excuse(from, to time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acked = slices.DeleteFunc(s.acked, func(item order) bool { return item.acked.After(from) && item.sent.Before(to) })
}

// verify checks that the application lists every acknowledged item. It waits, because the worker
// may still be starting. A lost item cannot appear later, since none is sent twice.
func (s *itemStream) verify() {
	s.l.Helper()
	s.mu.Lock()
	acked := slices.Clone(s.acked)
	s.mu.Unlock()

	s.l.await(time.Minute, "all items in "+s.path, func() string {
		text, err := getBody(s.client, s.url())
		if err != nil {
			return err.Error()
		}

		listed := strings.Fields(text)
		for _, item := range acked {
			if !slices.Contains(listed, strconv.Itoa(item.number)) {
				return fmt.Sprintf("item %d is lost; it was acknowledged at %s", item.number, item.acked.Format(time.StampMilli))
			}
		}
		return ""
	})
}
