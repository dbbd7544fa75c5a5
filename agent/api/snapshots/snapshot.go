package snapshots

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/clusterbackups"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

// WriteSnapshot writes the cluster's objects from this node's store, all at one log index. It omits
// internal objects that hold keys or credentials: the CA, the gossip keys and tokens. With a
// passphrase, the Secrets can be decrypted on any cluster. Without one, they can be decrypted only
// on this cluster.
func (s *Server) WriteSnapshot(ctx context.Context, w io.Writer, passphrase string) (*skeinv1.SnapshotHeader, error) {
	if !s.IsVoter() {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "connect to a voter", "node %s is not a voter, so it stores only some of the cluster's objects", s.Cfg.Name)
	}
	age, err := s.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	header := &skeinv1.SnapshotHeader{
		ClusterId: s.Cfg.Cluster.ID, TimeUnix: s.Cfg.Now().Unix(), Version: s.Cfg.Versions.GetVersion(), Node: s.Cfg.Name,
		AgeMs: age.Milliseconds(), Counts: map[string]uint64{}, LeftOut: map[string]uint64{},
	}
	var rows []*state.Row
	s.Cfg.Consensus.Store().Read(func(v state.View) {
		header.Index = v.Index()
		header.Epoch = v.StoreID()
		rows = v.List(state.AllKinds, "", "")
	})
	rows, err = s.backups.AcceptedRows(rows)
	if err != nil {
		return nil, err
	}
	included := rows[:0:0]
	for _, row := range rows {
		if object.IsBuiltin(row) {
			continue
		}
		if kind, known := object.KindNamed(row.Key.Kind); !known || kind.Internal {
			header.LeftOut[row.Key.Kind]++
			continue
		}
		header.Counts[row.Key.Kind]++
		included = append(included, row)
	}
	from, to := s.Cfg.Sealer, s.Cfg.Sealer
	if passphrase != "" { // validate the passphrase even if there are no Secrets
		seal, sealer, err := s.newSeal(passphrase)
		if err != nil {
			return nil, err
		}
		if header.GetCounts()[object.KindSecret] > 0 {
			header.Seal = seal
			to = sealer
		}
	}
	out, err := snapshotfile.NewWriter(w, header)
	if err != nil {
		return nil, err
	}
	for _, row := range included {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if header.GetSeal() != nil {
			if row, err = object.Reseal(row, from, to); err != nil {
				return nil, err
			}
		}
		if err := out.Add(row.Object()); err != nil {
			return nil, err
		}
	}
	return header, out.Close()
}

// SaveSnapshot streams a snapshot. Without a leader it uses this node's store, which may be stale;
// the header records its age.
func (s *Server) SaveSnapshot(ctx context.Context, req *skeinv1.SaveSnapshotRequest, stream skeinv1connect.ClusterServiceSaveSnapshotServerStream) error {
	_, err := s.WriteSnapshot(ctx, snapshotStream(func(b []byte) error {
		return stream.Send(&skeinv1.SaveSnapshotResponse{Chunk: b})
	}), req.GetPassphrase())
	return err
}

// snapshotChunk is the maximum amount of data in one message, in bytes.
const snapshotChunk = 256 << 10

// snapshotStream is a writer that splits its data into messages.
type snapshotStream func([]byte) error

func (send snapshotStream) Write(b []byte) (int, error) {
	for part := range slices.Chunk(b, snapshotChunk) {
		if err := send(part); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// snapshotContent holds the objects of a snapshot that a restore may use.
type snapshotContent struct {
	objects []object.Object
	secrets []*state.Row // still encrypted
	sealed  []state.Key  // Secrets that only another cluster can decrypt
}

// RestoreSnapshot restores the user objects in a snapshot. It leaves controller-managed objects,
// nodes and keys unchanged. Objects that are not in the snapshot are kept unless the request asks
// to prune them.
func (s *Server) RestoreSnapshot(ctx context.Context, stream skeinv1connect.ClusterServiceRestoreSnapshotServerStream) (*skeinv1.RestoreSnapshotResponse, error) {
	if !s.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, backend.BadRequest("the snapshot is empty")
	}
	content := &snapshotContent{}
	body := &backend.Chunks[*skeinv1.RestoreSnapshotRequest]{Stream: stream, Pending: first.GetChunk()}
	header, err := snapshotfile.Read(body, content.add)
	if err != nil {
		return nil, backend.BadRequest("%v; nothing was changed", err)
	}
	if err := s.unseal(content, header.GetSeal(), first.GetPassphrase()); err != nil {
		return nil, err
	}
	results, err := s.backups.RestoreObjects(ctx, header.GetClusterId(), content.objects, first.GetDryRun())
	if err != nil {
		return nil, err
	}
	out := &skeinv1.RestoreSnapshotResponse{Header: header}
	named := map[state.Key]bool{}
	for _, result := range results {
		result.Action = strings.Join(append([]string{result.Action}, result.Warnings...), "; ")
		out.Applied = append(out.Applied, backend.AppliedOne(result))
		named[result.Key] = true
	}
	for _, key := range content.sealed {
		ref := &skeinv1.ObjectRef{Kind: "secret", Namespace: key.Namespace, Name: key.Name}
		out.Unopened = append(out.Unopened, ref)
		named[key] = true // do not prune an existing Secret of that name
		out.Applied = append(out.Applied, &skeinv1.Applied{Object: ref, Action: "skipped: encrypted by another cluster"})
	}
	return out, s.pruneOthers(ctx, named, first.GetPrune(), first.GetDryRun(), out)
}

func (r *snapshotContent) add(o *logv1.Object) error {
	row := state.RowOf(o)
	switch kind, known := object.KindNamed(row.Key.Kind); {
	case !known || !clusterbackups.Includes(&kind) || object.CopyOf(row) != "": // a copy is recreated by its Revision
		return nil
	case row.Key.Kind == object.KindSecret:
		r.secrets = append(r.secrets, row) // decrypted once the header is available
		return nil
	}
	return r.addDecrypted(row)
}

func (r *snapshotContent) addDecrypted(row *state.Row) error {
	obj, err := object.DecodeAny(row)
	if err == nil {
		r.objects = append(r.objects, obj)
	}
	return err
}

// unseal decrypts the Secrets of a snapshot. If the snapshot is protected by a passphrase (seal is
// not nil), any failure is an error. Otherwise Secrets encrypted by another cluster are skipped.
func (s *Server) unseal(content *snapshotContent, seal *skeinv1.SnapshotSeal, passphrase string) error {
	if len(content.secrets) == 0 {
		return nil
	}
	sealer, err := s.sealerFor(seal, passphrase)
	if err != nil {
		return err
	}
	for _, row := range content.secrets {
		decrypted, err := object.OpenRow(row, sealer)
		switch {
		case errors.Is(err, identity.ErrUnseal) && seal != nil:
			return backend.BadRequest("incorrect passphrase for this snapshot; nothing was changed")
		case errors.Is(err, identity.ErrUnseal):
			content.sealed = append(content.sealed, row.Key)
		case err != nil:
			return err
		default:
			if err := content.addDecrypted(decrypted); err != nil {
				return err
			}
		}
	}
	return nil
}

// pruneOthers handles the user objects that are not in the snapshot. It deletes them if prune is
// set, and otherwise lists them as kept.
func (s *Server) pruneOthers(ctx context.Context, named map[state.Key]bool, prune, dry bool, out *skeinv1.RestoreSnapshotResponse) error {
	var kinds []object.Kind // custom kinds first, because deleting a definition deletes its objects
	for _, def := range s.Store.Definitions().Current().All() {
		kinds = append(kinds, def.Kind())
	}
	for _, kind := range append(kinds, object.Kinds()...) {
		if !kind.Manifest {
			continue
		}
		for _, row := range s.Cfg.Consensus.Store().List(kind.Name, "", "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			if named[row.Key] || manifest.SkipRestore(obj) || object.IsBuiltin(row) ||
				kind.Name == object.KindNamespace && row.Key.Name == backend.DefaultNamespace {
				continue
			}
			ref := &skeinv1.ObjectRef{Kind: kind.Singular, Namespace: row.Key.Namespace, Name: row.Key.Name}
			if !prune {
				out.Kept = append(out.Kept, ref)
				continue
			}
			if !dry {
				_, err := s.Store.Change(ctx, s.Writer(ctx).From(store.FromRestore), store.Options{},
					store.Deletion(row.Key, store.DeleteOptions{Propagation: metav1.DeletePropagationBackground}))
				if _, exists := s.Cfg.Consensus.Store().Get(row.Key); err != nil && exists { // otherwise it was deleted with its owner
					return fmt.Errorf("delete %s: %w", row.Key, err)
				}
			}
			out.Applied = append(out.Applied, &skeinv1.Applied{Object: ref, Action: "deleted"})
		}
	}
	return nil
}
