//go:build lab && hosts

package labtest

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/skein-dev/skein/agent/lab/nameserver"
	"github.com/skein-dev/skein/agent/lab/pebble"
	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

const (
	drillAddress = "203.0.113.50"
	drillBucket  = "s3://my-bucket/drill"
	drillDiskGiB = 6

	// drillServices is the address of the services that the owner rents.
	drillServices = "203.0.113.251"
)

// A drill is a lab of hosts with the services that an owner rents: a DNS zone, a CA and a bucket.
type drill struct {
	*hostLab
	ns          *nameserver.Server
	ca          *pebble.CA
	destination string // of the backups
	passphrase  string // a file
	customer    *customer

	servers  []string        // the hosts of the cluster
	off      map[string]bool // the servers without power
	backedUp time.Time       // the start of the backup that replace relies on
}

// TestDrill follows docs/operate/drill.md. No command helps the cluster through a power cut or a full
// disk.
func TestDrill(t *testing.T) {
	servers := []string{"h1", "h2", "h3"}
	spares := []string{"h4", "h5", "h6"}
	d := startDrill(t, servers, spares)
	d.require("open the shop", d.install)

	d.customer = d.startCustomer(d.transport(), 10*time.Second)
	defer d.customer.report()
	d.require("first orders", func() {
		d.awaitHealthy()
		d.show("doctor", "failover")
	})

	// The database's node goes first, so that most cuts cause a failover.
	for left := slices.Clone(servers); len(left) > 0; {
		i := max(0, slices.Index(left, d.nodeOf("db")))
		d.rehearse("power cut of "+left[i], func() { d.powerCycle(left[i]) })
		left = slices.Delete(left, i, i+1)
	}
	d.rehearse("second power cut during the resync", d.cutDuringResync)
	d.rehearse("preview", d.preview)
	d.rehearse("bad migration", d.undoBadMigration)
	d.rehearse("upgrade", d.upgrade)
	d.rehearse("reboot", d.reboot)
	d.rehearse("full disk", d.fillDisk)
	d.rehearse("backup while a node is down", d.backUpWithoutNode)
	d.require("total loss", func() { d.replace(spares) })
}

// startDrill starts empty hosts, passing flags to "lab hosts up", and the rented services.
func startDrill(t *testing.T, servers, spares []string, flags ...string) *drill {
	hosts := slices.Concat(servers, spares)
	flags = append([]string{"--private", "--disk", fmt.Sprint(drillDiskGiB, "G")}, flags...)
	d := &drill{
		hostLab: startHosts(t, len(hosts), flags...),
		servers: servers, off: map[string]bool{}, destination: drillBucket,
	}
	t.Setenv("SHOP", drillShop)
	d.checkIsolation(hosts[0])
	d.passphrase = d.secretFile(rand.Text())

	provider := place.Node(name, "switch")
	resolver := netip.MustParseAddrPort(nameserver.Addr).Addr().String()

	for bridge, addr := range map[string]string{"br0": drillServices, "br1": resolver} {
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
	s3.Listener, err = provider.Listen(drillServices + ":9000")
	d.check(err)
	s3.Start()
	t.Cleanup(func() { _ = s3.Config.Close() }) // s3.Close would wait for the requests of hosts that are off
	for key, value := range map[string]string{"ACCESS_KEY_ID": "drill", "SECRET_ACCESS_KEY": "drill", "REGION": "us-east-1", "ENDPOINT_URL": s3.URL, "CA_BUNDLE": ""} {
		t.Setenv("AWS_"+key, value)
	}
	return d
}

// transport connects from the workstation. Each request resolves the shop's name and opens a connection.
func (d *drill) transport() http.RoundTripper {
	dial := func(ctx context.Context, network, target string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(target)
		addresses, err := d.ns.Query(ctx, host, dnsprovider.A)
		if len(addresses) == 0 {
			return nil, errors.Join(errors.New(host+" has no address"), err)
		}
		return workstation().Dial(ctx, network, net.JoinHostPort(addresses[0], port))
	}
	return &http.Transport{DialContext: dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: d.ca.Roots()}}
}

func (d *drill) secretFile(content string) string {
	path := filepath.Join(d.TempDir(), "secret")
	d.check(os.WriteFile(path, []byte(content+"\n"), 0o600))
	return path
}

func (d *drill) install() {
	d.cluster(append([]string{"up", "--package", testPackages("current")}, d.servers...)...)
	// The lab has neither Docker Hub nor Let's Encrypt.
	d.importImages(map[string]imageSpec{
		"python:3.11": d.debianImage("python"),
		"postgres:15": d.databaseImage(d.debianImage("postgres"), "trust-entrypoint.sh", "/var/lib/postgresql/data"),
	})
	d.configureRouter("shop,preview")

	applied := d.show("apply", "-f", drillFiles+"/compose.yaml", "--timeout", "10m")
	if strings.Contains(applied, survivalWarning) {
		d.Error("apply warns that the shop " + survivalWarning)
	}

	d.scheduleBackups()
}

// configureRouter sets up certificates, the floating address, and DNS records for a list of namespaces.
func (d *drill) configureRouter(namespaces string) {
	d.apply(d.ca.Router)
	d.show("create", "addresspool", "public", "--addresses", drillAddress)
	d.show("router", "set", "--address", drillAddress)
	d.show("dns", "add", "example.com", "--namespaces", namespaces, "--provider", "rfc2136", "--endpoint", d.ns.Addr,
		"--key-name", nameserver.KeyName, "--token-file", d.secretFile(d.ns.Secret))
}

// scheduleBackups backs the cluster up every minute, and waits for the first backup.
func (d *drill) scheduleBackups() {
	scheduled := time.Now()
	d.show(d.scheduleCommand()...)
	d.awaitBackup(scheduled)
}

func (d *drill) scheduleCommand() []string {
	return []string{"backup", "create", d.destination, "--passphrase-file", d.passphrase, "--schedule", "* * * * *", "--keep", "1d"}
}
