package snapshots

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

// WriteSnapshot writes the objects of the cluster as they are in this node's
// copy, all at one index. What only the cluster itself has a use for stays out,
// because it holds keys or what opens doors: its CA, the gossip keys, tokens. With a
// passphrase, Secrets can be opened on any cluster, without one on this alone.
func (s *Server) WriteSnapshot(ctx context.Context, w io.Writer, passphrase string) (*skeinv1.SnapshotHeader, error) {
	if !s.Voter() {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "ask a voter", "node %s has no vote, and so no copy of everything", s.Cfg.Name)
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
	kept := rows[:0:0]
	for _, row := range rows {
		if kind, known := object.KindNamed(row.Key.Kind); !known || kind.Internal {
			header.LeftOut[row.Key.Kind]++
			continue
		}
		header.Counts[row.Key.Kind]++
		kept = append(kept, row)
	}
	from, to := s.Cfg.Sealer, s.Cfg.Sealer
	if passphrase != "" { // refused if it is too short, Secrets or not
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
	for _, row := range kept {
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

// SaveSnapshot streams a snapshot. Without a leader it is that of this node's
// own copy, which may be old and says so.
func (s *Server) SaveSnapshot(ctx context.Context, req *skeinv1.SaveSnapshotRequest, stream skeinv1connect.ClusterServiceSaveSnapshotServerStream) error {
	if err := backend.Need(ctx, backend.RoleAdmin); err != nil {
		return err
	}
	_, err := s.WriteSnapshot(ctx, snapshotStream(func(b []byte) error {
		return stream.Send(&skeinv1.SaveSnapshotResponse{Chunk: b})
	}), req.GetPassphrase())
	return err
}

// snapshotChunk is how much of a snapshot travels in one message, in bytes.
const snapshotChunk = 256 << 10

// snapshotStream cuts what is written to it into messages.
type snapshotStream func([]byte) error

func (send snapshotStream) Write(b []byte) (int, error) {
	for part := range slices.Chunk(b, snapshotChunk) {
		if err := send(part); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// A snapshotContent is what a snapshot says of people's objects.
type snapshotContent struct {
	objects []*manifest.Saved
	images  []object.ImageSpec
	named   map[state.Key]bool
	secrets []*state.Row         // as they were sealed
	sealed  []*skeinv1.ObjectRef // Secrets that only another cluster can open

	revisions map[state.Key][]*state.Row // of Deployments
}

// RestoreSnapshot makes the objects of people what they are in a snapshot. What
// the cluster makes of them by itself, its nodes and its keys stay as they are;
// so does what is not in the snapshot, unless it is to be pruned.
func (s *Server) RestoreSnapshot(ctx context.Context, stream skeinv1connect.ClusterServiceRestoreSnapshotServerStream) (*skeinv1.RestoreSnapshotResponse, error) {
	if err := backend.Need(ctx, backend.RoleAdmin); err != nil {
		return nil, err
	}
	if !s.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, backend.BadRequest("the snapshot is empty")
	}
	want := &snapshotContent{named: map[state.Key]bool{}, revisions: map[state.Key][]*state.Row{}}
	body := &backend.Chunks[*skeinv1.RestoreSnapshotRequest]{Stream: stream, Rest: first.GetChunk()}
	header, err := snapshotfile.Read(body, want.add)
	if err != nil {
		return nil, backend.BadRequest("%v; nothing was changed", err)
	}
	if err := s.unseal(want, header.GetSeal(), first.GetPassphrase()); err != nil {
		return nil, err
	}
	if err := want.beginServing(); err != nil {
		return nil, err
	}
	out := &skeinv1.RestoreSnapshotResponse{Header: header, Unopened: want.sealed}
	if err := s.restore(ctx, want, first.GetDryRun(), out); err != nil {
		return nil, err
	}
	for _, ref := range want.sealed {
		out.Applied = append(out.Applied, &skeinv1.Applied{Object: ref, Action: "left out: another cluster has sealed it"})
	}
	return out, s.pruneOthers(ctx, want, first.GetPrune(), first.GetDryRun(), out)
}

// add takes an object of the snapshot if it is a person's.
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
	if kind, known := object.KindNamed(row.Key.Kind); !known || !kind.Manifest || object.CopyOf(row) != "" { // what belongs to another object is made anew with it
		return nil
	}
	if row.Key.Kind == object.KindSecret {
		r.secrets = append(r.secrets, row) // how they open is known in the end
		return nil
	}
	return r.take(row)
}

// take keeps an object with its values in clear.
func (r *snapshotContent) take(open *state.Row) error {
	saved, err := manifest.FromSnapshot(open)
	if err != nil || saved == nil {
		return err
	}
	r.objects = append(r.objects, saved)
	r.named[open.Key] = true
	return nil
}

// unseal opens the Secrets of a snapshot. One that says how it opens does so whole or
// is refused; of another cluster's own, Secrets are left out.
func (s *Server) unseal(want *snapshotContent, seal *skeinv1.SnapshotSeal, passphrase string) error {
	if len(want.secrets) == 0 {
		return nil
	}
	sealer, err := s.sealerOf(seal, passphrase)
	if err != nil {
		return err
	}
	for _, row := range want.secrets {
		open, err := object.OpenRow(row, sealer)
		switch {
		case errors.Is(err, identity.ErrUnseal) && seal != nil:
			return backend.BadRequest("this is not the passphrase that the snapshot was saved with; nothing was changed")
		case errors.Is(err, identity.ErrUnseal):
			want.sealed = append(want.sealed, &skeinv1.ObjectRef{Kind: "secret", Namespace: row.Key.Namespace, Name: row.Key.Name})
			want.named[row.Key] = true // one of that name is not pruned
		case err != nil:
			return err
		default:
			if err := want.take(open); err != nil {
				return err
			}
		}
	}
	return nil
}

// One transaction puts back so much at most, in the order of their kinds.
const (
	RestoreBatch = 100
	restoreBytes = 1 << 20 // unless one object alone is larger
)

// NextBatch returns how many of the objects go into one transaction.
func NextBatch(objects []*manifest.Saved) int {
	size := 0
	for i, o := range objects {
		if size += o.Size; i == RestoreBatch || i > 0 && size > restoreBytes {
			return i
		}
	}
	return len(objects)
}

func (s *Server) restore(ctx context.Context, want *snapshotContent, dry bool, out *skeinv1.RestoreSnapshotResponse) error {
	slices.SortStableFunc(want.objects, func(a, b *manifest.Saved) int { return int(a.Kind.Restore) - int(b.Kind.Restore) })
	prerequisites := []manifest.Manifest{}
	for _, o := range want.objects {
		if store.IsPrerequisite(o) {
			prerequisites = append(prerequisites, o.Manifest)
		}
	}
	if !dry {
		for _, img := range want.images {
			if err := s.images.Name(ctx, img); err != nil {
				return err
			}
		}
	}
	for rest := want.objects; len(rest) > 0; {
		batch := rest[:NextBatch(rest)]
		rest = rest[len(batch):]
		done, err := s.Store.Restore(ctx, s.Writer(ctx), batch, prerequisites, dry)
		if err != nil {
			return unfinished(len(out.GetApplied()), len(want.objects), err)
		}
		for _, result := range done {
			result.Action = strings.Join(append([]string{result.Action}, result.Warnings...), "; ")
			out.Applied = append(out.Applied, backend.AppliedOne(result))
		}
	}
	return nil
}

// unfinished says how far a restoration came: to run it again does no harm.
func unfinished(done, all int, err error) error {
	if done == 0 {
		return err
	}
	return fmt.Errorf("%d of %d objects were put back, then: %w", done, all, err)
}

// pruneOthers deals with the objects of people that are not in the snapshot.
func (s *Server) pruneOthers(ctx context.Context, want *snapshotContent, prune, dry bool, out *skeinv1.RestoreSnapshotResponse) error {
	for _, kind := range object.Kinds() {
		if !kind.Manifest {
			continue
		}
		for _, row := range s.Cfg.Consensus.Store().List(kind.Name, "", "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			if want.named[row.Key] || manifest.MadeAnew(obj) ||
				kind.Name == object.KindNamespace && row.Key.Name == backend.DefaultNamespace {
				continue
			}
			ref := &skeinv1.ObjectRef{Kind: kind.Singular, Namespace: row.Key.Namespace, Name: row.Key.Name}
			if !prune {
				out.Kept = append(out.Kept, ref)
				continue
			}
			if !dry {
				if _, err := s.Store.Delete(ctx, kind, row.Key.Namespace, row.Key.Name, -1); err != nil {
					return fmt.Errorf("delete %s: %w", row.Key, err)
				}
			}
			out.Applied = append(out.Applied, &skeinv1.Applied{Object: ref, Action: "deleted"})
		}
	}
	return nil
}
