package consensus

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func openAt(t *testing.T, dir string) *Stores {
	t.Helper()
	s, err := OpenStores(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func putTxn(name, body string) *logv1.Txn {
	key := &logv1.Key{Kind: "Thing", Name: name}
	return &logv1.Txn{Ops: []*logv1.Op{{Key: key, Change: &logv1.Op_Put{Put: &logv1.Object{Key: key, Body: []byte(body)}}}}}
}

// oldLog writes the log of the sole survivor of three voters. Its last entry may be uncommitted.
func oldLog(t *testing.T, s *Stores) {
	t.Helper()
	three := raft.Configuration{}
	for _, id := range []raft.ServerID{"n1", "n2", "n3"} {
		three.Servers = append(three.Servers, raft.Server{ID: id, Address: raft.ServerAddress(id)})
	}
	codec := newCodec()
	entry := func(p *logv1.Txn) []byte {
		prop, err := newProposal(p)
		if err != nil {
			t.Fatal(err)
		}
		return codec.encode(txnEntry([]*proposal{prop}))
	}
	if err := s.Log.StoreLogs([]*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(three)},
		{Index: 2, Term: 2, Type: raft.LogCommand, Data: codec.encode(storeIDEntry("OLD"))},
		{Index: 3, Term: 2, Type: raft.LogCommand, Data: entry(putTxn("a", "1"))},
		{Index: 4, Term: 3, Type: raft.LogCommand, Data: entry(putTxn("b", "2"))},
	}); err != nil {
		t.Fatal(err)
	}
	if err := s.Stable.SetUint64(stableTerm, 7); err != nil {
		t.Fatal(err)
	}
}

func TestReadCopy(t *testing.T) {
	s := openAt(t, t.TempDir())
	defer s.Close()
	if _, err := ReadCopy(s); !errors.Is(err, ErrNoCluster) {
		t.Errorf("empty stores: got %v, want ErrNoCluster", err)
	}
	oldLog(t, s)
	c, err := ReadCopy(s)
	if err != nil {
		t.Fatal(err)
	}
	if c.LastIndex != 4 || c.LastTerm != 3 || c.Term != 7 || len(c.Members) != 3 || !c.Members[2].Voter || c.Store.StoreID() != "OLD" {
		t.Errorf("ReadCopy() = %+v with store ID %q, want entry 4 of term 3, current term 7, three voters and store ID OLD", c, c.Store.StoreID())
	}
	for _, tt := range []struct {
		term, index uint64
		newer       bool
	}{{2, 9, true}, {3, 3, true}, {3, 4, false}, {4, 1, false}} {
		if got := c.NewerThan(&Copy{LastTerm: tt.term, LastIndex: tt.index}); got != tt.newer {
			t.Errorf("NewerThan(%d, %d) = %v, want %v", tt.term, tt.index, got, tt.newer)
		}
	}
}

func TestReform(t *testing.T) {
	old, fresh := openAt(t, t.TempDir()), openAt(t, t.TempDir())
	defer old.Close()
	defer fresh.Close()
	oldLog(t, old)
	c, err := ReadCopy(old)
	if err != nil {
		t.Fatal(err)
	}
	index, err := Reform(c, fresh, "n1", "1.NEW", putTxn("c", "3"))
	if err != nil || index != 5 {
		t.Fatalf("got entry %d, %v, want 5", index, err)
	}
	reformed, err := ReadCopy(fresh)
	if err != nil {
		t.Fatal(err)
	}
	if reformed.LastIndex != 5 || reformed.LastTerm != 8 || reformed.Term != 8 || reformed.Store.StoreID() != "1.NEW" {
		t.Errorf("got %+v with store ID %q, want entry 5 in term 8, which is later than any old term", reformed, reformed.Store.StoreID())
	}
	if len(reformed.Members) != 1 || reformed.Members[0] != (Member{Name: "n1", Voter: true}) {
		t.Errorf("members = %v, want only n1", reformed.Members)
	}
	for name, body := range map[string]string{"a": "1", "b": "2", "c": "3"} {
		row, ok := reformed.Store.Get(state.Key{Kind: "Thing", Name: name})
		if !ok || string(row.Body) != body {
			t.Errorf("%s: got %v, want %q", name, row, body)
		}
	}
	if _, err := Reform(reformed, fresh, "n1", "2.NEW", nil); err == nil {
		if got, _ := fresh.Snapshots.List(); len(got) == 1 {
			t.Error("Reform wrote to stores that were not empty")
		}
	}
	if got, err := ReadCopy(old); err != nil || got.LastIndex != 4 || len(got.Members) != 3 {
		t.Errorf("the old stores have changed: %+v, %v", got, err)
	}
}
