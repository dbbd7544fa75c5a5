//go:build lab

package labtest

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"
)

const (
	shipHost    = "shop.test"
	shipKey     = "live-4242" // only the laptop has it, in .env
	shipTimeout = "5m"
)

// shipProject runs testdata/ship/app.py. All releases have this file, and differ in the image.
const shipProject = `
name: shop
x-app: &app
  image: app:latest
  init: true
  environment: {PAYMENT_KEY: "${PAYMENT_KEY}"}
  depends_on: {migrate: {condition: service_completed_successfully}}
services:
  web:
    <<: *app
    command: python3 /app.py serve
    labels: {skein.dev/host: ` + shipHost + `, skein.dev/port: "8080", skein.dev/tls: "off"}
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8080"]}
    deploy: {update_config: {order: start-first}}
    volumes: ["uploads:/uploads"]
  worker:
    <<: *app
    command: python3 /app.py work
  migrate:
    <<: *app
    command: python3 /app.py migrate
    depends_on: {db: {condition: service_healthy}}
  db:
    image: postgres:15
    environment: {POSTGRES_HOST_AUTH_METHOD: "${DB_AUTH}"}
    healthcheck: {test: "pg_isready -h localhost"}
    volumes: ["data:/var/lib/postgresql/data"]
volumes:
  data: {x-skein: {writers: one}}
  uploads: {x-skein: {writers: many}}
`

// shipReader serves the files of a snapshot. Like the official image, it first takes them over.
const shipReader = `
name: aside
services:
  db:
    image: postgres:15
    entrypoint: [sh, -ec, 'chown -R postgres "$$PGDATA"; exec /entrypoint postgres']
    healthcheck: {test: "pg_isready -h localhost"}
    volumes: ["./data:/var/lib/postgresql/data"]
`

// A shipUser releases the shop.
type shipUser struct {
	flags  []string // for every command
	hasEnv bool
}

// A shipShop is shipProject with a customer, who sends orders and uploads through the router.
type shipShop struct {
	*lab
	app             imageSpec
	browser         *http.Client
	orders, uploads *itemStream
}

// TestLaptopAndCIShipTenReleases never passes --force, and applies each release from a new checkout.
// Both users push the same tag: the administrator for all namespaces, and CI for its own.
func TestLaptopAndCIShipTenReleases(t *testing.T) {
	s := startShipShop(t)
	laptop := shipUser{hasEnv: true}
	s.step("release 1", func() { s.deploy(laptop, 1) })
	s.awaitMirrors()
	s.startLoad()

	token := strings.TrimSpace(s.skein("token", "create", "--role", "edit", "-n", "shop", "--quiet"))
	ci := shipUser{flags: []string{"--token", token, "-n", "shop"}}

	s.release(ci, 2)
	s.release(laptop, 3)
	s.release(ci, 4)
	s.step("undo", func() {
		s.show("rollout", "undo", "-p", "shop", "--timeout", shipTimeout)
		s.expectVersion(3, 4)
		s.verifyItems()
	})

	s.release(laptop, 5)
	restore := s.backUp()
	s.release(ci, 6)
	s.step("restore", func() {
		restore()
		s.expectVersion(5, 5)
		s.verifyItems()
	})
	s.release(ci, 6) // its migration has completed, but the restored data lacks it

	s.release(laptop, 7)
	s.release(ci, 8)
	s.step("undo with data", func() { s.undoDroppedColumn(laptop, ci, 8) })

	s.release(laptop, 9)
	s.release(ci, 10)
}

func startShipShop(t *testing.T) *shipShop {
	s := &shipShop{lab: startLab(t, 3, "--disk", "6G")}
	s.turnOnMirrorDefault()
	s.importImages(map[string]imageSpec{
		"postgres:15": s.databaseImage(s.debianImage("postgres"), "trust-entrypoint.sh", "/var/lib/postgresql/data"),
	})

	code, err := os.ReadFile("testdata/ship/app.py")
	s.check(err)
	s.app = s.withFile(s.debianImage("python"), entry{"app.py", 0o644, code})

	outside := s.client("10.213.0.240")
	router := net.JoinHostPort(s.nodes()["n2"].Status.Addresses[0].Address, "80")
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return outside.Dial(ctx, network, router)
	}
	s.browser = &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}, Timeout: 10 * time.Second}
	return s
}

func (s *shipShop) startLoad() {
	var host atomic.Value
	host.Store(shipHost)
	s.orders = &itemStream{l: s.lab, client: s.browser, node: &host, path: ":80/orders"}
	s.uploads = &itemStream{l: s.lab, client: s.browser, node: &host, path: ":80/uploads"}

	for _, stream := range s.streams() {
		s.Cleanup(sendAtRateFor(itemRate, 40*time.Minute, stream.send).stop)
	}
}

func (s *shipShop) streams() []*itemStream { return []*itemStream{s.orders, s.uploads} }

func (s *shipShop) awaitMirrors() {
	s.Helper()
	for _, name := range []string{"data", "uploads"} {
		var claim corev1.PersistentVolumeClaim
		s.object(&claim, "pvc", name, "-n", "shop")
		mirrored{s.lab, name, claim.Spec.VolumeName}.awaitInSync()
	}
}

// push builds and pushes a version of the application, with additional variables.
func (s *shipShop) push(user shipUser, version int, env ...string) {
	s.Helper()
	config := s.app.config
	config.Config = v1.Config{Env: append([]string{"PATH=/usr/bin:/bin", fmt.Sprint("VERSION=", version)}, env...)}
	image, err := mutate.ConfigFile(empty.Image, &config)
	s.check(err)
	image, err = mutate.AppendLayers(image, s.app.layers...)
	s.check(err)

	tag, err := refs.NewTag("app:latest")
	s.check(err)
	file := filepath.Join(s.TempDir(), "app.tar")
	s.check(tarball.WriteToFile(file, tag, image))
	s.skein(append([]string{"image", "push", "app:latest", "-f", file}, user.flags...)...)
	s.check(os.Remove(file))
}

// deploy pushes and applies a version, and checks that it runs.
func (s *shipShop) deploy(user shipUser, version int, env ...string) {
	s.Helper()
	s.push(user, version, env...)

	files := map[string]string{"compose.yaml": shipProject}
	args := append([]string{"apply", "--timeout", shipTimeout}, user.flags...)
	if user.hasEnv {
		files[".env"] = "DB_AUTH=trust\nPAYMENT_KEY=" + shipKey + "\n"
	} else {
		args = append(args, "--env-from-cluster")
	}
	contains(s.lab, "apply", s.show(append(args, "-f", s.writeProjectFiles(files))...), "of project shop recorded")
	s.expectVersion(version, version)
}

// release deploys a good version, during which no request may fail.
func (s *shipShop) release(user shipUser, version int) {
	s.step(fmt.Sprint("release ", version), func() {
		s.awaitLoadServed(1)
		firstOrder := s.orders.lastSent() + 1
		firstUpload := s.uploads.lastSent() + 1

		s.deploy(user, version)
		s.awaitLoadServed(2 * itemRate) // covers the exit of the old Pods

		s.orders.expectAcknowledgedFrom(firstOrder)
		s.uploads.expectAcknowledgedFrom(firstUpload)
		s.verifyItems()
	})
}

// expectVersion waits, because the worker reports its version only twice a second.
func (s *shipShop) expectVersion(code, schema int) {
	s.Helper()
	want := fmt.Sprintf("web=%[1]d worker=%[1]d schema=%d key=%s\n", code, schema, shipKey)
	s.await(30*time.Second, "the shop to report "+want, func() string {
		if got, err := getBody(s.browser, "http://"+shipHost+"/version"); got != want {
			return fmt.Sprintf("got %q (%v)", got, err)
		}
		return ""
	})
}

// awaitLoadServed waits until a number of items of each kind are acknowledged that are sent from
// now on.
func (s *shipShop) awaitLoadServed(count int) {
	s.Helper()
	start := time.Now()
	for _, stream := range s.streams() {
		stream.awaitItems(start, count)
	}
}

func (s *shipShop) verifyItems() {
	s.Helper()
	for _, stream := range s.streams() {
		stream.verify()
	}
}

// excuseItemsSince forgets the items that a return to the data of that time may lack.
func (s *shipShop) excuseItemsSince(start time.Time) {
	for _, stream := range s.streams() {
		stream.excuse(start, time.Now())
	}
}

// backUp creates a backup of the project, and returns a function that restores it.
func (s *shipShop) backUp() (restore func()) {
	s.Helper()
	dir := s.writeProjectFiles(map[string]string{"passphrase": "correct horse battery staple\n"})
	args := []string{filepath.Join(dir, "backups"), "-n", "shop", "--passphrase-file", filepath.Join(dir, "passphrase")}
	start := time.Now()
	s.show(append([]string{"backup", "create", "--incremental"}, args...)...)

	return func() {
		s.Helper()
		s.show(append([]string{"backup", "restore", "--replace"}, args...)...)
		s.excuseItemsSince(start)
		s.awaitMirrors()
	}
}

var shipSetAside = regexp.MustCompile(`the newer data is kept as snapshot (\S+) until`)

// undoDroppedColumn lets author release a version whose migration drops a column, and rescuer
// return to the version good with its data.
func (s *shipShop) undoDroppedColumn(author, rescuer shipUser, good int) {
	const bad = 99
	start := time.Now()
	s.deploy(author, bad, "DROPS_NOTE=1")
	firstNewer := s.orders.lastSent() + 1
	s.awaitLoadServed(2 * itemRate)
	setAside := s.orders.acknowledged()

	undoStart := time.Now()
	out := s.show(append([]string{"rollout", "undo", "--data", "--yes", "-p", "shop", "--timeout", shipTimeout}, rescuer.flags...)...)
	s.expectVersion(good, good)
	s.Logf("the shop serves the old data %.1f s after the undo began", time.Since(undoStart).Seconds())

	// This version lists only the orders that have their value in the dropped column.
	s.excuseItemsSince(start)
	s.verifyItems()
	live := strings.Fields(s.skein("exec", "-n", "shop", "deploy/db", "--", "psql", "-U", "postgres", "-Atc", "select n from orders"))

	snapshot := shipSetAside.FindStringSubmatch(out)
	if snapshot == nil {
		s.Fatal("the undo names no snapshot with the newer data")
	}
	saved := s.ordersInSnapshot(snapshot[1])
	for _, number := range setAside {
		if !slices.Contains(saved, strconv.Itoa(number)) {
			s.Errorf("order %d was acknowledged before the undo, but is not in the snapshot", number)
		}
		if number >= firstNewer && slices.Contains(live, strconv.Itoa(number)) {
			s.Errorf("order %d was placed after the migration, but is still in the shop", number)
		}
	}
}

// ordersInSnapshot reads the database in a snapshot as docs/deploy/database.md describes.
func (s *shipShop) ordersInSnapshot(snapshot string) []string {
	s.Helper()
	dir := s.writeProjectFiles(map[string]string{"compose.yaml": shipReader})
	s.skein("cp", "-n", "shop", "data@"+snapshot+":.", filepath.Join(dir, "data"))
	s.show("apply", "-f", dir, "--timeout", shipTimeout)

	orders := s.skein("exec", "-n", "aside", "deploy/db", "--", "psql", "-U", "postgres", "-Atc", "select n from orders")
	s.skein("delete", "namespace", "aside")
	return strings.Fields(orders)
}

// lastSent returns the number of the newest item.
func (s *itemStream) lastSent() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sent
}

// acknowledged returns the numbers of the acknowledged items that are not excused.
func (s *itemStream) acknowledged() (numbers []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, item := range s.acked {
		numbers = append(numbers, item.number)
	}
	return numbers
}

// expectAcknowledgedFrom checks that no request has failed, from the item first to the newest one.
// It waits for those that are still open.
func (s *itemStream) expectAcknowledgedFrom(first int) {
	s.l.Helper()
	last := s.lastSent()
	s.l.await(s.client.Timeout+time.Second, "all requests to "+s.path+" to succeed", func() string {
		acked := s.acknowledged()
		var missing []int
		for number := first; number <= last; number++ {
			if !slices.Contains(acked, number) {
				missing = append(missing, number)
			}
		}
		if len(missing) == 0 {
			return ""
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		return fmt.Sprintf("of the items %d to %d, %v have failed; the last error is %v", first, last, missing, s.lastErr)
	})
}
