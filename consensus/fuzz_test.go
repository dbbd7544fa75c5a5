package consensus

import (
	"bytes"
	"io"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func testEntry() *logv1.Entry {
	key := &logv1.Key{Kind: "Pod", Namespace: "default", Name: "web"}
	return &logv1.Entry{Epoch: "e", Txns: []*logv1.Txn{{Ops: []*logv1.Op{
		{Key: key, Change: &logv1.Op_Put{Put: &logv1.Object{Key: key, Uid: "u", Index: []string{"node=n1"}, Body: bytes.Repeat([]byte("body "), 100)}}},
		{Key: key, Change: &logv1.Op_Delete{Delete: true}},
	}}}}
}

// FuzzEntry checks that decoding invalid data only returns an error, and that valid entries
// round-trip.
func FuzzEntry(f *testing.F) {
	c := newCodec()
	plain, err := proto.Marshal(testEntry())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(c.encode(plain))
	f.Add(append([]byte{compressionNone}, plain...))
	f.Add(c.encode(make([]byte, 1<<20))) // a decompression bomb
	f.Add([]byte{2, 0})
	f.Fuzz(func(t *testing.T, data []byte) {
		entry, err := c.decode(data)
		if err != nil {
			return
		}
		encoded, err := proto.Marshal(entry)
		if err != nil {
			t.Fatal(err)
		}
		decoded, err := c.decode(c.encode(encoded))
		if err != nil || !proto.Equal(entry, decoded) {
			t.Fatalf("round trip changed %v to %v (%v)", entry, decoded, err)
		}
	})
}

// FuzzSnapshotFile restores compressed snapshots, as stored by raft and by Replica. A corrupt
// snapshot must leave the store unchanged.
func FuzzSnapshotFile(f *testing.F) {
	s := state.New()
	s.ApplyEntry(7, &logv1.Entry{Epoch: "e", Txns: testEntry().GetTxns()})
	var good bytes.Buffer
	if err := compressTo(&good, s.WriteSnapshot); err != nil {
		f.Fatal(err)
	}
	f.Add(good.Bytes())
	f.Add(good.Bytes()[:good.Len()/2])
	f.Add([]byte{compressionNone, 2, 8, 1})
	f.Fuzz(func(t *testing.T, data []byte) {
		dst := state.New()
		dst.ApplyEntry(3, testEntry())
		before := dst.Index()
		if err := decompressFrom(bytes.NewReader(data), dst.Restore); err != nil {
			if dst.Index() != before || dst.StoreID() != "e" {
				t.Fatalf("failed restore changed the store to index %d, ID %q", dst.Index(), dst.StoreID())
			}
			return
		}
		if err := compressTo(io.Discard, dst.WriteSnapshot); err != nil {
			t.Fatalf("write restored store: %v", err)
		}
	})
}
