//go:build lab

package labtest

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
)

// dialAsNode uses node's certificate to open a node-to-node protocol on n1. It returns the error
// that ended the connection, or os.ErrDeadlineExceeded if the connection stayed open.
func (l *lab) dialAsNode(node, proto string) error {
	l.Helper()
	id, err := identity.Load(filepath.Join(l.dir, node, "data", "identity"))
	if err != nil {
		l.Fatal(err)
	}
	epoch, err := id.LoadGeneration(filepath.Join(l.dir, node, "data", "cluster-epoch"))
	if err != nil {
		l.Fatal(err)
	}
	id.SetGeneration(epoch)
	acceptAny := func(string, crypto.PublicKey, string) error { return nil }
	dialer := identity.NewDialer(id, acceptAny, l.onHost(node).Dial)
	ctx, cancel := context.WithTimeout(l.Context(), 5*time.Second)
	defer cancel()
	conn, err := dialer.Dial(ctx, "10.213.0.1:7373", proto, "n1")
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(2 * time.Second)); err != nil {
		l.Fatal(err)
	}
	_, err = conn.Read(make([]byte, 1))
	return err
}

func TestNonVoterCannotOpenRaft(t *testing.T) {
	l := startLab(t, 4)
	voters := map[string]bool{}
	l.await(recoveryTimeout, "three voters", func() string {
		clear(voters)
		for line := range strings.Lines(l.skein("get", "nodes")) {
			if f := strings.Fields(line); len(f) > 2 && f[2] == "yes" {
				voters[f[0]] = true
			}
		}
		if len(voters) != 3 {
			return fmt.Sprintf("got %d", len(voters))
		}
		return ""
	})
	for _, node := range []string{"n1", "n2", "n3", "n4"} {
		open := func(proto string) bool { return errors.Is(l.dialAsNode(node, proto), os.ErrDeadlineExceeded) }
		if got := open(identity.ProtoRaft); got != voters[node] {
			t.Errorf("%s can open Raft: %v, want %v", node, got, voters[node])
		}
		if !open(identity.ProtoGossip) { // control: the certificate itself is valid
			t.Errorf("%s cannot open gossip", node)
		}
	}
	contains(l, "the log of n1", l.agentLog("n1"), "not a Raft member")
}
