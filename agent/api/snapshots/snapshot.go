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
		header.Index, header.Epoch = v.Index(), v.StoreID()
		rows = v.List(state.AllKinds, "", "")
	})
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
			header.Seal, to = seal, sealer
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

// snapshotContent holds the user objects of a snapshot.
type snapshotContent struct {
	objects []*manifest.Saved
	images  []object.ImageSpec
	named   map[state.Key]bool
	secrets []*state.Row         // still encrypted
	sealed  []*skeinv1.ObjectRef // Secrets that only another cluster can decrypt

	revisions   map[state.Key][]*state.Row // by Deployment
	definitions []state.Key                // all CustomResourceDefinitions, including those that were being deleted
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
	content := &snapshotContent{named: map[state.Key]bool{}, revisions: map[state.Key][]*state.Row{}}
	body := &backend.Chunks[*skeinv1.RestoreSnapshotRequest]{Stream: stream, Pending: first.GetChunk()}
	header, err := snapshotfile.Read(body, content.add)
	if err != nil {
		return nil, backend.BadRequest("%v; nothing was changed", err)
	}
	if err := s.unseal(content, header.GetSeal(), first.GetPassphrase()); err != nil {
		return nil, err
	}
	if err := content.chooseInitialRevisions(); err != nil {
		return nil, err
	}
	out := &skeinv1.RestoreSnapshotResponse{Header: header, Unopened: content.sealed}
	if err := s.restore(ctx, content, first.GetDryRun(), out); err != nil {
		return nil, err
	}
	for _, ref := range content.sealed {
		out.Applied = append(out.Applied, &skeinv1.Applied{Object: ref, Action: "skipped: encrypted by another cluster"})
	}
	return out, s.pruneOthers(ctx, content, first.GetPrune(), first.GetDryRun(), out)
}

// add adds an object from the snapshot if it is a user object.
func (r *snapshotContent) add(o *logv1.Object) error {
	row := state.RowOf(o)
	if row.Key.Kind == object.KindImage {
		img, err := object.Decode[object.Image](row)
		if err != nil {
			return err
		}
		r.images = append(r.images, img.Spec)
		return nil
	}
	if row.Key.Kind == object.KindRevision {
		return r.keepRevision(row)
	}
	if kind, known := object.KindNamed(row.Key.Kind); !known || !kind.Manifest || object.CopyOf(row) != "" { // owned objects are recreated by their owners
		return nil
	}
	if row.Key.Kind == object.KindCustomResourceDefinition {
		r.definitions = append(r.definitions, row.Key)
	}
	if row.Key.Kind == object.KindSecret {
		r.secrets = append(r.secrets, row) // decrypted once the header is available
		return nil
	}
	return r.addDecrypted(row)
}

// addDecrypted adds an object that has no encrypted values.
func (r *snapshotContent) addDecrypted(decrypted *state.Row) error {
	saved, err := manifest.FromSnapshot(decrypted)
	if err != nil || saved == nil {
		return err
	}
	r.objects = append(r.objects, saved)
	r.named[decrypted.Key] = true
	return nil
}

// dropDeletedKinds omits the custom objects whose definition was being deleted.
func (r *snapshotContent) dropDeletedKinds() {
	deleted := map[string]bool{}
	for _, key := range r.definitions {
		deleted[key.Name] = !r.named[key]
	}
	r.objects = slices.DeleteFunc(r.objects, func(o *manifest.Saved) bool { return object.IsCustom(o.Kind.Name) && deleted[o.Kind.Name] })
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
			content.sealed = append(content.sealed, &skeinv1.ObjectRef{Kind: "secret", Namespace: row.Key.Namespace, Name: row.Key.Name})
			content.named[row.Key] = true // do not prune an existing Secret of that name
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

// Limits on one restore transaction. Objects are restored in the order of their kinds.
const (
	RestoreBatch = 100
	restoreBytes = 1 << 20 // a single larger object is still allowed
)

// NextBatch returns how many of the objects go into one transaction.
func NextBatch(objects []*manifest.Saved) int {
	size := 0
	for i, o := range objects {
		if o.Kind.Name == object.KindCustomResourceDefinition {
			return max(i, 1) // alone, because validating it is slow and its names must not conflict with another's
		}
		size += o.Size
		for _, d := range o.Dependents { // they get their owner reference in the same transaction
			size += d.Size
		}
		if i == RestoreBatch || i > 0 && size > restoreBytes {
			return i
		}
	}
	return len(objects)
}

func (s *Server) restore(ctx context.Context, content *snapshotContent, dry bool, out *skeinv1.RestoreSnapshotResponse) error {
	content.dropDeletedKinds()
	content.objects = order(content.objects)
	prerequisites := []manifest.Manifest{}
	for _, o := range content.objects {
		if store.IsPrerequisite(o) {
			prerequisites = append(prerequisites, o.Manifest)
		}
	}
	if !dry {
		for _, img := range content.images {
			if err := s.images.Name(ctx, img); err != nil {
				return err
			}
		}
	}
	for rest := content.objects; len(rest) > 0; {
		batch := rest[:NextBatch(rest)]
		rest = rest[len(batch):]
		done, err := s.Store.Restore(ctx, s.Writer(ctx), batch, prerequisites, dry)
		if err != nil {
			return partialRestoreError(len(out.GetApplied()), len(content.objects), err)
		}
		for _, result := range done {
			result.Action = strings.Join(append([]string{result.Action}, result.Warnings...), "; ")
			out.Applied = append(out.Applied, backend.AppliedOne(result))
		}
	}
	if dry {
		return nil
	}
	return s.Store.RestoreOwners(ctx, content.objects)
}

// partialRestoreError adds the progress of a failed restore to err. The restore can safely be
// repeated.
func partialRestoreError(done, total int, err error) error {
	if done == 0 {
		return err
	}
	return fmt.Errorf("failed after restoring %d of %d objects: %w", done, total, err)
}

// pruneOthers handles the user objects that are not in the snapshot. It deletes them if prune is
// set, and otherwise lists them as kept.
func (s *Server) pruneOthers(ctx context.Context, content *snapshotContent, prune, dry bool, out *skeinv1.RestoreSnapshotResponse) error {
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
			if content.named[row.Key] || manifest.SkipRestore(obj) || object.IsBuiltin(row) ||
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
