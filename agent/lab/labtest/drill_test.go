//go:build lab && hosts

package labtest

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/nameserver"
	"github.com/skein-dev/skein/agent/lab/pebble"
	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	drillTimeout = 3 * time.Minute
	drillAddress = "203.0.113.50"
	drillBucket  = "s3://my-bucket/drill"
	drillDiskGiB = 6
)

// A drill is a lab of hosts with the services that an owner rents: a DNS zone, a CA and a bucket.
type drill struct {
	*hostLab
	ns         *nameserver.Server
	ca         *pebble.CA
	passphrase string // a file
	customer   *customer
}

// TestDrill follows docs/operate/drill.md. Once the shop is open, only the upgrade, the reboot,
// freeing the disk and the restore change anything. The other commands only read.
func TestDrill(t *testing.T) {
	hosts := []string{"h1", "h2", "h3"}
	spares := []string{"h4", "h5", "h6"}
	d := startDrill(t, slices.Concat(hosts, spares))
	d.step("open the shop", func() { d.install(hosts) })
	d.customer = d.startCustomer(d.ns, d.ca.Roots())
	d.settle()
	d.show("doctor", "failover")

	// The database's node goes first, so that most cuts cause a failover.
	for left := slices.Clone(hosts); len(left) > 0; {
		i := max(0, slices.Index(left, d.databaseNode()))
		d.step("power cut of "+left[i], func() { d.powerCycle(left[i]) })
		left = slices.Delete(left, i, i+1)
	}
	d.step("upgrade", func() { d.upgrade(hosts) })
	d.step("reboot", func() { d.reboot(hosts) })
	d.step("full disk", func() { d.fillDisk(d.databaseNode()) })
	d.step("total loss", func() { d.replace(hosts, spares) })
}

func startDrill(t *testing.T, hosts []string) *drill {
	d := &drill{hostLab: startHosts(t, len(hosts), "--private", "--disk", fmt.Sprint(drillDiskGiB, "G"))}
	d.checkIsolation(hosts[0])
	d.passphrase = d.secretFile(rand.Text())

	provider := place.Node(name, "switch")
	resolver := netip.MustParseAddrPort(nameserver.Addr).Addr().String()
	const store = "203.0.113.251"
	for bridge, addr := range map[string]string{"br0": store, "br1": resolver} {
		d.check(provider.Do(exec.Command("ip", "address", "add", addr+"/24", "dev", bridge).Run))
	}
	d.check(provider.Do(exec.Command("ip", "link", "set", "lo", "up").Run))
	for _, host := range hosts {
		d.enableFirewall(host)
		d.ssh(host, "echo nameserver "+resolver+" >/etc/resolv.conf; sync --file-system /var/lib")
	}
	var err error
	d.ns, err = nameserver.Start(t.Context(), name, t.TempDir(), "example.com")
	d.check(err)
	t.Cleanup(d.ns.Stop)
	d.ca, err = pebble.Start(t.Context(), name, t.TempDir(), netip.Addr{})
	d.check(err)
	t.Cleanup(d.ca.Stop)

	objects := s3mem.New()
	d.check(objects.CreateBucket("my-bucket"))
	s3 := httptest.NewUnstartedServer(gofakes3.New(objects, gofakes3.WithLogger(gofakes3.DiscardLog())).Server())
	d.check(s3.Listener.Close())
	s3.Listener, err = provider.Listen(store + ":9000")
	d.check(err)
	s3.Start()
	t.Cleanup(func() { _ = s3.Config.Close() }) // s3.Close would wait for the requests of hosts that are off
	for key, value := range map[string]string{"ACCESS_KEY_ID": "drill", "SECRET_ACCESS_KEY": "drill", "REGION": "us-east-1", "ENDPOINT_URL": s3.URL, "CA_BUNDLE": ""} {
		t.Setenv("AWS_"+key, value)
	}
	return d
}

func (d *drill) secretFile(content string) string {
	path := filepath.Join(d.TempDir(), "secret")
	d.check(os.WriteFile(path, []byte(content+"\n"), 0o600))
	return path
}

func (d *drill) install(hosts []string) {
	d.cluster(append([]string{"up", "--package", testPackages("current")}, hosts...)...)
	// The lab has neither Docker Hub nor Let's Encrypt.
	d.importImages(map[string]imageSpec{
		"python:3.11": d.debianImage("python"),
		"postgres:15": d.databaseImage(d.debianImage("postgres"), "trust-entrypoint.sh", "/var/lib/postgresql/data"),
	})
	d.apply(d.ca.Router)

	d.show("create", "addresspool", "public", "--addresses", drillAddress)
	d.show("router", "set", "--address", drillAddress)
	d.show("dns", "add", "example.com", "--namespaces", "shop", "--provider", "rfc2136", "--endpoint", d.ns.Addr,
		"--key-name", nameserver.KeyName, "--token-file", d.secretFile(d.ns.Secret))
	d.show("apply", "-f", guideRepo+"/docs/examples/drill/compose.yaml", "--timeout", "10m")
	d.show("backup", "create", drillBucket, "--incremental", "--passphrase-file", d.passphrase, "--schedule", "* * * * *", "--keep", "1d")
	d.awaitBackup()
}

// awaitBackup waits for a scheduled backup that starts from now on.
func (d *drill) awaitBackup() {
	d.Helper()
	start := time.Now()
	d.await(2*drillTimeout, "a scheduled backup", func() string {
		var backups struct{ Items []struct{ Time time.Time } }
		d.check(json.Unmarshal([]byte(d.skein("backup", "ls", drillBucket, "-o", "json")), &backups))
		for _, b := range backups.Items {
			if b.Time.After(start) {
				return ""
			}
		}
		time.Sleep(2 * time.Second) // the commands are expensive
		return d.try("backup", "schedules").out + "."
	})
}

func (d *drill) databaseNode() string {
	d.Helper()
	var list corev1.PodList
	d.object(&list, "pods", "-n", "shop", "-l", "app=db")
	i := slices.IndexFunc(list.Items, func(p corev1.Pod) bool { return isReady(&p) })
	if i < 0 {
		d.Fatal("the database has no ready Pod")
	}
	return list.Items[i].Spec.NodeName
}

// awaitOutput waits until a command prints a text, and logs its output.
func (d *drill) awaitOutput(want string, args ...string) {
	d.Helper()
	var got result
	took := d.await(drillTimeout, fmt.Sprintf("%q from skein %s", want, args[0]), func() string {
		got = d.try(args...)
		if strings.Contains(got.out, want) {
			return ""
		}
		time.Sleep(time.Second) // the commands are expensive
		return got.out + got.err + "."
	})
	d.Logf("$ skein %s (after %v)\n%s%s", strings.Join(args, " "), took.Round(time.Second), got.out, got.err)
}

// awaitHealthy waits until the cluster can take the next failure.
func (d *drill) awaitHealthy() {
	d.Helper()
	d.customer.awaitOrders(10)
	d.awaitCluster()
	d.awaitOutput("in sync", "volume", "ls", "-n", "shop")
	d.awaitOutput("No problems found", "status")
}

// settle waits until the cluster is healthy, and checks that no order is lost.
func (d *drill) settle() {
	d.Helper()
	d.awaitHealthy()
	d.customer.verify(time.Now())
}

func (d *drill) powerCycle(host string) {
	holds := strings.Contains(d.ssh(host, "ip address"), drillAddress)
	what := fmt.Sprintf("power cut (goal: 10 s; leader %t, database %t, address %t)", d.awaitCluster() == host, d.databaseNode() == host, holds)
	d.show("doctor", "failover", host)
	cut := d.predictPowerCut(host)
	d.customer.measure(what, cut.kill)
	d.customer.verify(time.Now())
	d.awaitPrediction()
	d.awaitOutput(host, "status")
	d.customer.measure("return of the host", func() {
		d.hostCommand("start", host)
		d.settle()
	})
}

// listServers prints the main processes of the shop and of PostgreSQL. It omits their children: a
// new backend has its parent's command line at first. With -H, ps lists parents first.
const listServers = `ps -eH -o pid=,ppid=,lstart=,args= |
	awk '/[s]hop.py|[l]isten_addresses/ { seen[$1]; if (!($2 in seen)) { $2 = ""; print } }'`

func (d *drill) upgrade(hosts []string) {
	containers := func() (all []string) {
		for _, host := range hosts {
			all = append(all, d.ssh(host, listServers))
		}
		return all
	}
	before := containers()
	if all := strings.Join(before, "\n"); strings.Count(all, "shop.py") != 2 || strings.Count(all, "listen_addresses") != 1 {
		d.Fatalf("want two shops and one database, got:\n%s", all)
	}
	failures := d.customer.measure("upgrade", func() { d.cluster("upgrade", "--package", testPackages("next"), "--settle", "5s") })
	// The address may move while its agent restarts, which resets the open connections.
	if slices.ContainsFunc(failures, func(f failedOrder) bool { return errors.Is(f.err, errOrderStatus) }) {
		d.Error("the shop responded with errors during the upgrade")
	}
	for _, host := range hosts {
		d.expectVersion("next", map[string]string{host: ".deb"})
	}
	if diff := cmp.Diff(before, containers()); diff != "" {
		d.Errorf("containers (-before +after):\n%s", diff)
	}
	d.settle()
}

func (d *drill) reboot(hosts []string) {
	boots := map[string]string{}
	for _, host := range hosts {
		boots[host] = d.ssh(host, readBootID)
	}
	d.customer.measure("reboot", func() { d.cluster("reboot") })
	for _, host := range hosts {
		d.awaitBoot(host, boots[host])
	}
	d.expectNodes(hosts...)
	d.settle()
}

func (d *drill) fillDisk(host string) {
	d.customer.measure("full disk", func() {
		// The first line ensures that this is the host's own disk.
		d.ssh(host, fmt.Sprintf(`test $(df --output=size -B1G /var/lib | tail -n1) -le %d
			fallocate -l $(df --output=avail -B1 /var/lib | tail -n1) /var/lib/ballast || true
			head -c 100M /dev/zero 2>&1 >>/var/lib/ballast | grep 'No space left'`, drillDiskGiB))
		d.awaitOutput("DiskPressure", "get", "nodes")
		d.customer.awaitOrders(300)
		d.awaitOutput("disk", "status")
		d.customer.verify(time.Now())
	})
	d.customer.measure("freeing the disk", func() {
		d.ssh(host, "rm /var/lib/ballast")
		d.settle()
	})
}

// replace loses all hosts, and restores the last scheduled backup on empty ones.
func (d *drill) replace(hosts, spares []string) {
	saved := time.Now()
	d.awaitBackup()
	d.customer.measure("total loss", func() {
		d.killUnpredicted("all nodes fail together", hosts...)
		d.cluster(append([]string{"up", "--name", "restored", "--package", testPackages("next")}, spares...)...)
		d.show("backup", "restore", drillBucket, "--passphrase-file", d.passphrase)
		d.show("backup", "resume", "--all")
	})
	d.customer.verify(saved)
	d.awaitHealthy()
	d.show("doctor", "failover")
	d.awaitBackup()
}
