package identity

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Probe checks whether a node of any cluster is listening at addr. It needs no token and returns no
// other information.
func (n Joiner) Probe(ctx context.Context, addr string) error {
	if n.Now == nil {
		n.Now = time.Now
	}
	cert, err := selfSigned(n.Key, n.Name, n.Now())
	if err != nil {
		return err
	}
	config := joinAttempt{cert: cert}.config()
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if len(s.PeerCertificates) != 2 {
			return errors.New("server did not present a node certificate")
		}
		_, err := checkChain(s.PeerCertificates, n.Now())
		return err
	}
	conn, err := dialTLS(ctx, n.Dial, addr, config)
	if err != nil {
		return fmt.Errorf("probe %s: %w", addr, err)
	}
	return conn.Close()
}

// peersFile returns the path of a second copy of the peers' addresses, next to the data directory.
// If the data directory is on a separate disk and that disk is replaced, the node can use the copy
// to find its cluster.
func peersFile(dataDir string) string { return filepath.Clean(dataDir) + ".peers" }

// savePeersFile writes peersFile, unless it would be on the same device as dataDir.
func savePeersFile(dataDir string, peers []Peer) error {
	dataDev, err := deviceOf(dataDir)
	if err != nil {
		return err
	}
	parentDev, err := deviceOf(filepath.Dir(filepath.Clean(dataDir)))
	if err != nil || dataDev == parentDev {
		return err
	}
	var text strings.Builder
	for _, p := range peers {
		fmt.Fprintln(&text, p.Addr)
	}
	return os.WriteFile(peersFile(dataDir), []byte(text.String()), 0o600)
}

// SavedPeers returns the peer addresses stored next to a data directory.
func SavedPeers(dataDir string) ([]string, error) {
	text, err := os.ReadFile(peersFile(dataDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var out []string
	for _, line := range strings.Fields(string(text)) {
		if addr, err := netip.ParseAddrPort(line); err == nil {
			out = append(out, addr.String())
		}
	}
	return out, nil
}

func deviceOf(path string) (uint64, error) {
	st, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, errors.New("cannot determine a file's device on this system")
	}
	return sys.Dev, nil
}
