package legacy

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/archive"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/fileindex"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// clientSetup changes the volumes of running services from the client.
type clientSetup struct{ *volumes.Setup }

// conflictError names a file that both the user and a service have changed.
type conflictError struct{ name string }

func (e *conflictError) Error() string { return e.name + " has also changed in the volume" }

// SyncDir is the [volumes.SyncFunc] that copies files through a container.
func SyncDir(ctx context.Context, setup *volumes.Setup, checker localfiles.Checker, dir compose.LocalCopy) error {
	v := clientSetup{setup}
	edit, before, err := checker.Compare(ctx, dir)
	if edit == nil {
		return err
	}

	if !edit.GetRecordOnly() {
		changed, _ := fileindex.Changes(before, edit.GetIndex())
		err = v.copyChanges(ctx, dir, changed, before, edit.GetIndex())
	}
	if conflict, ok := errors.AsType[*conflictError](err); ok {
		checker.Warn(dir, localfiles.ConflictHint, "has changed, but was not copied into volume %s: %s", dir.Claim, conflict)
		return nil
	}
	if err != nil { // the next apply tries again
		checker.Warn(dir, localfiles.CopyHint(dir), "has changed, but could not be copied into volume %s: %s", dir.Claim, clierr.From(err).Message)
		return ctx.Err()
	}
	return localfiles.Record(ctx, v.Cluster, dir.Claim, localfiles.State{Checksum: edit.GetChecksum(), Index: edit.GetIndex()})
}

// A volumeAccess is a running container through which the files of a volume can be read and
// written.
type volumeAccess struct {
	pod               *skeinv1.ObjectRef
	container, target string
}

// findAccess returns a container that can read the named files of dir's volume. If dir is a
// directory, the container must also be able to write them.
func (v clientSetup) findAccess(dir compose.LocalCopy, names []string) (volumeAccess, bool) {
	for _, pod := range v.Pods {
		mounts := pod.Mounts()
		for _, m := range mounts {
			covered := slices.ContainsFunc(mounts, func(inner live.Mount) bool {
				return inner.Container == m.Container && strings.HasPrefix(inner.Target, m.Target+"/") &&
					slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(path.Join(m.Target, name)+"/", inner.Target+"/") })
			})
			if m.Claim == dir.Claim && pod.Runs(m.Container) && (dir.IsFile || m.SubPath == "" && !m.ReadOnly && !covered) {
				return volumeAccess{pod: pod.Ref(), container: m.Container, target: m.Target}, true
			}
		}
	}
	return volumeAccess{}, false
}

// startAccess starts a temporary Pod that mounts dir's volume and runs "sleep" in the service's
// image. If a Pod is returned, the caller must delete it, even after an error.
func (v clientSetup) startAccess(ctx context.Context, dir compose.LocalCopy) (volumeAccess, error) {
	const name = "skein-volume"
	pod, err := v.CreatePod(ctx, "copy", map[string]any{
		"volumes": []any{map[string]any{"name": name, "persistentVolumeClaim": map[string]any{"claimName": dir.Claim}}},
		"containers": []any{map[string]any{
			"name": name, "image": dir.Image, "imagePullPolicy": "IfNotPresent", "command": []any{"sleep", "600"},
			"securityContext": map[string]any{"runAsUser": 0},
			"volumeMounts":    []any{map[string]any{"name": name, "mountPath": "/" + name}},
		}},
	})
	if err != nil {
		return volumeAccess{}, err
	}
	return volumeAccess{pod: pod.GetObject(), container: name, target: "/" + name}, v.Wait.All(ctx, []*skeinv1.Applied{pod}, false)
}

// copyChanges writes the named files into dir's volume, unless a service has changed any of them.
func (v clientSetup) copyChanges(ctx context.Context, dir compose.LocalCopy, names []string, before, current localfiles.Index) error {
	if len(names) == 0 {
		return nil
	}
	via, running := v.findAccess(dir, names)
	if !running && !dir.IsFile {
		var err error
		via, err = v.startAccess(ctx, dir)
		if via.pod != nil {
			defer job.Remove(ctx, v.Session, v.Cluster, via.pod)
		}
		if err != nil {
			return err
		}
	}
	var stale []string
	for _, name := range names {
		sum, err := v.sumInVolume(ctx, dir, via, name)
		switch unreadable := connect.CodeOf(err) == connect.CodeFailedPrecondition; {
		case unreadable && before[name] == "": // a new file is not in the volume yet
			stale = append(stale, name)
		case unreadable:
			return &conflictError{name}
		case err != nil:
			return err
		case sum == current[name]:
		case sum != "" && sum != before[name]:
			return &conflictError{name}
		default:
			stale = append(stale, name)
		}
	}
	var err error
	switch {
	case len(stale) == 0:
		return nil
	case dir.IsFile: // a mounted file cannot be replaced, so replace the volume; the old one can be undeleted
		err = v.Replace(ctx, dir)
	default:
		err = v.writeFiles(ctx, dir, via, stale)
	}
	if err == nil {
		fmt.Fprintf(v.Stdout, "persistentvolumeclaim/%s updated from %s: %s\n", textutil.Sanitize(dir.Claim), textutil.Sanitize(dir.Path), localfiles.FilesText(len(stale)))
	}
	return err
}

// sumInVolume returns the checksum of a file in a volume, or "" if there is no container to
// read it.
func (v clientSetup) sumInVolume(ctx context.Context, dir compose.LocalCopy, via volumeAccess, name string) (sum string, err error) {
	if via.pod == nil {
		return "", nil
	}
	read := v.ReadMount
	target := via.target
	if !dir.IsFile {
		read = v.ReadFiles
		target = path.Join(target, name)
	}
	err = read(ctx, via.pod, via.container, target, func(h *tar.Header, content io.Reader) (err error) {
		if h.Typeflag != tar.TypeReg {
			return &conflictError{name}
		}
		sum, err = fileindex.Sum(content)
		return err
	})
	return sum, err
}

func (v clientSetup) writeFiles(ctx context.Context, dir compose.LocalCopy, via volumeAccess, names []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := v.Cluster.CopyIn(ctx)
	if err != nil {
		return err
	}
	start := &skeinv1.CopyInStart{Pod: via.pod, Container: via.container, Path: via.target, Archive: true}
	if err := stream.Send(&skeinv1.CopyInRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	out := bufio.NewWriterSize(archive.ChunkWriter{Stream: stream}, archive.ChunkSize)
	p := &archive.Packer{Warn: v.WarnSkipped, Out: tar.NewWriter(out), Linked: map[archive.Inode]string{}, Root: dir.Path}
	for _, name := range names {
		if err = p.Add(filepath.Join(dir.Path, filepath.FromSlash(name)), name); err != nil {
			break
		}
	}
	if err == nil {
		err = errors.Join(p.Out.Close(), out.Flush())
	}
	if err != nil && !errors.Is(err, archive.ErrStreamClosed) {
		return err
	}
	resp, err := stream.CloseAndReceive()
	for _, notice := range resp.GetNotices() {
		v.WarnSkipped(notice)
	}
	return err
}
