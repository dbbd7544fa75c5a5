package identity

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/dupfile"
)

func TestCreateLoadRoundTrip(t *testing.T) {
	c := newCluster(t, "c1")
	dir := filepath.Join(t.TempDir(), "deep", "identity")
	m := c.material("n1")
	m.Peers = []Peer{{Name: "n2", Addr: netip.MustParseAddrPort("10.0.0.2:7373")}}
	if _, err := Create(dir, m); err != nil {
		t.Fatal(err)
	}
	if _, err := Create(dir, m); !errors.Is(err, ErrExists) {
		t.Errorf("second Create: got %v, want ErrExists", err)
	}
	check := func(want Material) {
		t.Helper()
		id, err := Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		got := Material{
			Name: id.Name(), ClusterID: id.ClusterID(), Key: id.key, Certificate: id.cert.Load().Certificate[0], CA: id.CA(),
			GossipKeys: id.GossipKeys(), SealingKey: id.SealingKey(), Peers: id.Peers(),
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.AddrPort{})); diff != "" {
			t.Errorf("identity (-want +got):\n%s", diff)
		}
	}
	check(m)

	id, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	m.Peers = append(m.Peers, Peer{Name: "n3", Addr: netip.MustParseAddrPort("10.0.0.3:7373")})
	m.GossipKeys = [][]byte{[]byte(strings.Repeat("k", 32)), m.GossipKeys[0]}
	m.SealingKey = []byte(strings.Repeat("s", 32))
	if m.Certificate, err = c.ca.Sign(m.Key.Public(), "n1", time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(id.SetPeers(m.Peers), id.SetGossipKeys(m.GossipKeys), id.SetSealingKey(m.SealingKey), id.SetCertificate(m.Certificate)); err != nil {
		t.Fatal(err)
	}
	check(m)
}

func TestEnsureKeyKeepsTheKey(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "identity")
	a, err := EnsureKey(dir, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	b, err := EnsureKey(dir, rand.Reader)
	if err != nil || !a.Equal(b) {
		t.Errorf("second EnsureKey returned a different key (err: %v)", err)
	}
	if _, err := Load(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Load with only a key: got %v, want fs.ErrNotExist", err)
	}
}

func TestLoadRefuses(t *testing.T) {
	isPermission := func(err error) bool { var e *PermissionError; return errors.As(err, &e) }
	isCorrupt := func(err error) bool { return err != nil && !errors.Is(err, fs.ErrNotExist) }
	isDamaged := func(err error) bool { return isCorrupt(err) && errors.Is(err, ErrDamaged) }
	truncate := func(size int64) func(string) error { return func(path string) error { return os.Truncate(path, size) } }
	both := func(name string, damage func(path string) error) func(string) error {
		return func(dir string) error {
			path := filepath.Join(dir, name)
			return errors.Join(damage(path), damage(path+dupfile.Suffix))
		}
	}
	for name, tt := range map[string]struct {
		corrupt func(dir string) error
		want    func(error) bool
	}{
		"group-accessible directory": {func(d string) error { return os.Chmod(d, 0o710) }, isPermission},
		"group-readable key":         {func(d string) error { return os.Chmod(filepath.Join(d, keyFile), 0o640) }, isPermission},
		"world-readable gossip keys": {func(d string) error { return os.Chmod(filepath.Join(d, stateFile), 0o604) }, isPermission},
		"key is a symlink": {func(d string) error {
			return errors.Join(os.Rename(filepath.Join(d, keyFile), filepath.Join(d, "x")), os.Symlink("x", filepath.Join(d, keyFile)))
		}, isCorrupt},
		"missing key":          {both(keyFile, os.Remove), isDamaged},
		"missing certificate":  {both(certFile, os.Remove), isDamaged},
		"truncated state file": {both(stateFile, truncate(20)), isDamaged},
		"empty key":            {both(keyFile, truncate(0)), isDamaged},
		"newer format": {func(d string) error {
			return os.WriteFile(filepath.Join(d, stateFile), []byte(`{"version": 2}`), 0o600)
		}, func(err error) bool { var e *FormatError; return errors.As(err, &e) && e.Version == 2 }},
		"missing directory": {os.RemoveAll, func(err error) bool { return errors.Is(err, fs.ErrNotExist) }},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "identity")
			if _, err := Create(dir, newCluster(t, "c1").material("n1")); err != nil {
				t.Fatal(err)
			}
			if err := tt.corrupt(dir); err != nil {
				t.Fatal(err)
			}
			if _, err := Load(dir); !tt.want(err) {
				t.Errorf("Load() = %v, want the error that this case expects", err)
			}
		})
	}
}

func TestDamagedFileIsRepaired(t *testing.T) {
	m := newCluster(t, "c1").material("n1")
	m.SealingKey = bytes.Repeat([]byte{7}, SealingKeySize)

	for _, name := range []string{keyFile, certFile, caFile, sealingFile, stateFile} {
		dir := filepath.Join(t.TempDir(), "identity")
		if _, err := Create(dir, m); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, name)
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		flipped := bytes.Clone(want)
		flipped[40] ^= 1
		if err := os.WriteFile(path, flipped, 0o600); err != nil {
			t.Fatal(err)
		}

		id, err := Load(dir)
		if err != nil || !bytes.Equal(id.SealingKey(), m.SealingKey) {
			t.Fatalf("with a flipped bit in %s, Load returned another identity, or %v", name, err)
		}
		id.Repair(slog.New(slog.DiscardHandler))
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s was not repaired (%v)", name, err)
		}
	}
}

// Other processes load the identity while the agent is writing it.
func TestOnlyRepairRemovesTemporaryFiles(t *testing.T) {
	for _, name := range []string{atomicfile.TempPath(stateFile), atomicfile.TempPath(certFile)} {
		dir := filepath.Join(t.TempDir(), "identity")
		if _, err := Create(dir, newCluster(t, "c1").material("n1")); err != nil {
			t.Fatal(err)
		}
		temp := filepath.Join(dir, name)
		if err := os.WriteFile(temp, []byte("-----BEG"), 0o600); err != nil {
			t.Fatal(err)
		}

		id, err := Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(temp); err != nil {
			t.Errorf("after Load: %v", err)
		}

		id.Repair(slog.New(slog.DiscardHandler))
		if _, err := os.Stat(temp); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after Repair, Stat(%s) = %v, want fs.ErrNotExist", name, err)
		}
	}
}

func TestFailedSaveIsRepeated(t *testing.T) {
	peers := []Peer{{Name: "n2", Addr: netip.MustParseAddrPort("10.0.0.2:7373")}}
	keys := [][]byte{bytes.Repeat([]byte{7}, 32)}

	for name, set := range map[string]func(*Identity) error{
		"peers":       func(id *Identity) error { return id.SetPeers(peers) },
		"gossip keys": func(id *Identity) error { return id.SetGossipKeys(keys) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "identity")
			id, err := Create(dir, newCluster(t, "c1").material("n1"))
			if err != nil {
				t.Fatal(err)
			}

			if err := os.Rename(dir, dir+".away"); err != nil {
				t.Fatal(err)
			}
			if set(id) == nil {
				t.Fatal("the state was saved without its directory")
			}
			if err := os.Rename(dir+".away", dir); err != nil {
				t.Fatal(err)
			}
			if err := set(id); err != nil {
				t.Fatal(err)
			}

			saved, err := Load(dir)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(saved.Peers(), id.Peers()) {
				t.Errorf("saved peers = %v, want %v", saved.Peers(), id.Peers())
			}
			if diff := cmp.Diff(id.GossipKeys(), saved.GossipKeys()); diff != "" {
				t.Errorf("saved gossip keys (-want +got):\n%s", diff)
			}
		})
	}
}

func TestNewRejectsInvalidMaterial(t *testing.T) {
	c, other := newCluster(t, "c1"), newCluster(t, "c2")
	for name, corrupt := range map[string]func(*Material){
		"wrong CA":                          func(m *Material) { m.CA = other.ca.Certificate() },
		"wrong cluster ID":                  func(m *Material) { m.ClusterID = "c2" },
		"certificate for another key":       func(m *Material) { m.Certificate = c.material("n1").Certificate },
		"wrong node name":                   func(m *Material) { m.Name = "n2" },
		"wrong CA with the same cluster ID": func(m *Material) { m.CA = newCluster(t, "c1").ca.Certificate() },
		"short sealing key":                 func(m *Material) { m.SealingKey = []byte("short") },
		"no key":                            func(m *Material) { m.Key = nil },
		"CA as node certificate":            func(m *Material) { m.Certificate = m.CA },
	} {
		m := c.material("n1")
		corrupt(&m)
		if _, err := New(m); err == nil {
			t.Errorf("%s: New succeeded, want an error", name)
		}
	}
}
