package identity

import (
	"crypto/ed25519"
	"crypto/rand"
	"path/filepath"
	"testing"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// newMember returns a node of a new cluster, and the cluster's CA.
func newMember(t *testing.T) (*Identity, *Authority) {
	t.Helper()
	ca, err := NewAuthority("c-"+rand.Text(), nil, time.Now(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Sign(pub, "n1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	id, err := New(Material{Name: "n1", ClusterID: ca.ClusterID(), Key: key, Certificate: cert, CA: ca.Certificate()})
	if err != nil {
		t.Fatal(err)
	}
	return id, ca
}

func TestCheckGeneration(t *testing.T) {
	id, ca := newMember(t)
	_, otherCA := newMember(t)
	first, err := BeginGeneration(ca, Generation{}, "n1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	got, err := id.CheckGeneration(first.Proto())
	if err != nil || got.Number != 1 || got.Lineage != first.Lineage || got.Node != "n1" {
		t.Errorf("got %+v, %v, want %+v", got, err, first)
	}
	second, err := BeginGeneration(ca, first, "n2", time.Now())
	if err != nil || !second.Newer(first) || first.Newer(second) || first.Newer(first) {
		t.Errorf("%+v does not follow %+v (%v)", second, first, err)
	}
	forged, err := BeginGeneration(otherCA, first, "n1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := id.CheckGeneration(forged.Proto()); err == nil {
		t.Error("accepted a generation signed by another cluster's CA")
	}
	altered := first.Proto()
	altered.Epoch = second.Proto().GetEpoch()
	if _, err := id.CheckGeneration(altered); err == nil {
		t.Error("accepted a generation with another generation's signature")
	}
	if _, err := id.CheckGeneration(&skeinv1.SignedEpoch{}); err == nil {
		t.Error("accepted an empty generation")
	}
}

func TestSaveLoadGeneration(t *testing.T) {
	id, ca := newMember(t)
	path := filepath.Join(t.TempDir(), "cluster-epoch")
	if got, err := id.LoadGeneration(path); err != nil || got.Number != 0 {
		t.Errorf("no file: got %+v, %v, want the first generation", got, err)
	}
	want, err := BeginGeneration(ca, Generation{Number: 4}, "n1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if err := SaveGeneration(path, want); err != nil {
		t.Fatal(err)
	}
	if got, err := id.LoadGeneration(path); err != nil || got.Lineage != want.Lineage || !got.At.Equal(want.At) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestNegotiateRequiresSameGeneration(t *testing.T) {
	const current, other = "@1.AAAA", "@1.BBBB"
	for _, proto := range []string{ProtoRaft, ProtoGossip, ProtoNode} {
		for _, tt := range []struct {
			offered, suffix string
			agree           bool
		}{
			{proto, "", true},
			{proto + current, current, true},
			{proto, current, false},
			{proto + current, "", false},
			{proto + current, other, false},
			{proto + current + "x", current, false},
		} {
			got, alpn, err := negotiate([]string{tt.offered}, tt.suffix)
			if agree := err == nil; agree != tt.agree || agree && (got != proto || alpn != tt.offered) {
				t.Errorf("negotiate(%s) in generation %q = %q, %q, %v, want success = %v", tt.offered, tt.suffix, got, alpn, err, tt.agree)
			}
		}
	}
	if got, _, err := negotiate([]string{ProtoJoin}, current); err != nil || got != ProtoJoin {
		t.Errorf("join protocol rejected in a later generation: %q, %v", got, err)
	}
}
