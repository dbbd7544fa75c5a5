package extracttest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/clusterbackup/fulltest"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Kind is a way to write a backup.
type Kind string

// The kinds.
const (
	Indexed       Kind = "indexed"
	Unindexed     Kind = "unindexed" // incremental, from a node of release 0.4.0
	SelfContained Kind = "self-contained"
)

// Kinds lists all kinds.
var Kinds = []Kind{Indexed, Unindexed, SelfContained}

// Namespace is the namespace of the claims.
const Namespace = "shop"

// A Group is a consistency group. The files of each claim are in Dir/CLAIM/data.
type Group struct {
	Dir       string
	Claims    []string // the main one first
	Recipient *age.X25519Recipient
	// Change, if not nil, runs after an incremental backup has read the files for the first time.
	Change func()
}

type message = skeinv1.ExportClusterResponse

// BackUp writes a backup of the group.
func (g *Group) BackUp(ctx context.Context, store clusterbackup.Store, kind Kind) (*clusterbackup.Record, error) {
	if kind != SelfContained {
		return g.BackUpBlocks(ctx, store, func(w blocks.Writer) error { return g.capture(ctx, w, kind) })
	}

	var file bytes.Buffer
	err := grouparchive.Write(&file, g.Index(), func(m grouparchive.Member, w io.Writer) error {
		_, err := archive.Pack(ctx, w, filepath.Join(g.Dir, m.Name(), "data"), archive.About{Claim: m.Claim})
		return err
	})
	if err != nil {
		return nil, err
	}
	key, err := g.newKey()
	if err != nil {
		return nil, err
	}

	full := fulltest.Backup{Time: time.Now(), Recipient: key.Recipient, EncryptedKey: key.Encrypted}
	collect := func(m *message) error {
		full.Export = append(full.Export, m)
		return nil
	}
	err = g.export(collect, func() ([]byte, error) {
		return nil, collect(&message{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: file.Bytes()}})
	})
	if err != nil {
		return nil, err
	}
	id, err := full.Write(ctx, store)
	if err != nil {
		return nil, err
	}

	all, err := clusterbackup.ListRecords(ctx, store)
	if err != nil {
		return nil, err
	}
	return all[slices.IndexFunc(all, func(b *clusterbackup.Listed) bool { return b.ID == id })].Record, nil
}

// BackUpBlocks writes an incremental backup. write supplies the archive of the group.
func (g *Group) BackUpBlocks(ctx context.Context, store clusterbackup.Store, write func(blocks.Writer) error) (*clusterbackup.Record, error) {
	inc := &clusterbackup.Incremental{Secret: []byte("the cluster's secret"), Fingerprint: []byte(g.Recipient.String()), NewKey: g.newKey}
	w, err := clusterbackup.Begin(ctx, store, inc, clusterbackup.Options{Time: time.Now()})
	if err != nil {
		return nil, err
	}

	record, _, err := w.Export(func(_ context.Context, key *blocks.Key, _ iter.Seq[blocks.ID], send func(*message) error) error {
		return g.export(send, func() ([]byte, error) {
			batches := blocks.NewBatcher(blocks.MaxSize, func(b blocks.Batch) error {
				m := &skeinv1.ExportBlocks{Put: b.Put, Data: b.Data, Append: b.Append}
				return send(&message{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: m}})
			})
			if err := write(blocks.NewWriter(key, batchSink{batches})); err != nil {
				return nil, err
			}
			err := batches.Flush()
			return batches.Sum(), err
		})
	})
	return record, err
}

// A batchSink sends every block. The receiver ignores those that it has.
type batchSink struct{ *blocks.Batcher }

func (batchSink) Has(blocks.ID) bool { return false }

// Index returns the members of the group.
func (g *Group) Index() grouparchive.Index {
	var members []grouparchive.Member
	for _, claim := range g.Claims {
		members = append(members, grouparchive.Member{Claim: Namespace + "/" + claim})
	}
	return grouparchive.Index{Main: members[0], Others: members[1:]}
}

func (g *Group) newKey() (clusterbackup.Key, error) {
	return clusterbackup.NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, g.Recipient) })
}

func (g *Group) capture(ctx context.Context, w blocks.Writer, kind Kind) error {
	var (
		members      []replication.Member
		builders     []*archive.Builder
		destinations []replication.Destination
	)
	for i, claim := range g.Claims {
		if err := os.WriteFile(filepath.Join(g.Dir, claim, "volume.json"), []byte(`{"id": "`+claim+`"}`), 0o600); err != nil {
			return err
		}
		builder := archive.NewBuilder(ctx, grouparchive.MemberWriter(w, i == 0))
		members = append(members, replication.Member{ID: claim})
		builders = append(builders, builder)
		destinations = append(destinations, builder)
	}

	capture, err := replication.Open(g.Dir).Capture(ctx, members, destinations)
	if err != nil {
		return err
	}
	if g.Change != nil {
		g.Change()
	}
	if _, err := capture.Finish(ctx, nil); err != nil {
		return err
	}

	return grouparchive.WriteBlocks(w, g.Index(), func(m grouparchive.Member, w blocks.Writer) error {
		if kind == Unindexed {
			w = struct{ blocks.Writer }{w} // hides the pathindex.Marker
		}
		i := slices.Index(g.Claims, m.Name())
		_, err := builders[i].Write(w, archive.About{Claim: m.Claim}, capture.Files(i))
		return err
	})
}

// export sends a cluster without objects. data sends the group's archive, and returns its checksum.
func (g *Group) export(send func(*message) error, data func() ([]byte, error)) error {
	sendAll := func(messages ...*message) error {
		for _, m := range messages {
			if err := send(m); err != nil {
				return err
			}
		}
		return nil
	}
	part := func(kind skeinv1.ExportPartKind) *message {
		return &message{Message: &skeinv1.ExportClusterResponse_Part{Part: &skeinv1.ExportPart{Kind: kind}}}
	}
	end := func(end *skeinv1.ExportPartEnd) *message {
		return &message{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: end}}
	}

	objects := []byte(`{"items":[]}`)
	objectsSum := sha256.Sum256(objects)
	err := sendAll(
		&message{Message: &skeinv1.ExportClusterResponse_Start{Start: &skeinv1.ExportStart{ClusterId: "c1"}}},
		part(skeinv1.ExportPartKind_EXPORT_PART_KIND_OBJECTS),
		&message{Message: &skeinv1.ExportClusterResponse_Chunk{Chunk: objects}},
		end(&skeinv1.ExportPartEnd{Sha256: objectsSum[:]}),
		part(skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES),
	)
	if err != nil {
		return err
	}

	sum, err := data()
	if err != nil {
		return err
	}
	return sendAll(
		end(&skeinv1.ExportPartEnd{Sha256: sum, Namespace: Namespace, Claims: g.Claims}),
		&message{Message: &skeinv1.ExportClusterResponse_Done{Done: true}},
	)
}
