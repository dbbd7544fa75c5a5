package project

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/archive"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// indexAnnotation holds, on a claim, the fileIndex of its local directory at the last apply.
const indexAnnotation = "compose.skein.dev/file-index"

// Limits of a fileIndex. Of a directory above maxCompared, folderSum covers only names and sizes.
const (
	maxCompared   = 64 << 20
	maxIndexBytes = 48 << 10
)

// A fileIndex maps the slash-separated paths of local files to short checksums.
type fileIndex map[string]string

var errIndexFull = errors.New("too many files to index")

// indexOf returns the index of a folder. If that is too large, it covers only the parts that
// services mount separately, and whole is false.
func indexOf(folder compose.Folder) (index fileIndex, whole bool, err error) {
	for _, parts := range [][]string{{"."}, folder.Mounted} {
		index = fileIndex{}
		var size, length int64
		err = walkFolder(folder, func(at, name string, info fs.FileInfo) error {
			included := slices.ContainsFunc(parts, func(part string) bool { return part == "." || strings.HasPrefix(name+"/", part+"/") })
			if !included || !info.Mode().IsRegular() {
				return nil
			}
			size, length = size+info.Size(), length+int64(len(name))+14
			if size > maxCompared && !folder.IsFile || length > maxIndexBytes {
				return errIndexFull
			}
			file, err := os.Open(at)
			if err != nil {
				return err
			}
			defer file.Close()
			index[name], err = shortSum(file)
			return err
		})
		if !errors.Is(err, errIndexFull) {
			return index, slices.Contains(parts, "."), err
		}
	}
	return fileIndex{}, false, nil
}

func shortSum(r io.Reader) (string, error) {
	hash := sha256.New()
	_, err := io.Copy(hash, r)
	return hex.EncodeToString(hash.Sum(nil)[:4]), err
}

// changesSince returns the files that are new or modified, and those that are deleted.
func (now fileIndex) changesSince(before fileIndex) (changed, deleted []string) {
	for name, sum := range now {
		if before[name] != sum {
			changed = append(changed, name)
		}
	}
	for name := range before {
		if now[name] == "" {
			deleted = append(deleted, name)
		}
	}
	slices.Sort(changed)
	slices.Sort(deleted)
	return changed, deleted
}

// A folderState is what a claim records about its local folder.
type folderState struct {
	sum   string
	index fileIndex
	whole bool // index covers all files
}

func stateOf(folder compose.Folder) (state folderState, err error) {
	if state.sum, err = folderSum(localPath(folder)); err != nil {
		return state, err
	}
	state.index, state.whole, err = indexOf(folder)
	return state, err
}

// A conflictError names a file that both the user and a service have changed.
type conflictError struct{ name string }

func (e *conflictError) Error() string { return e.name + " has also changed in the volume" }

// syncFolder copies the files that the user has edited since the last apply into the folder's
// volume. It copies none if a service has changed any of them: the files may belong together, as
// those of a database do. It never deletes files.
func (v *volumeSetup) syncFolder(folder compose.Folder) error {
	now, err := stateOf(folder)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		v.warnFolder(folder, "", "cannot be checked for changes: %s", err)
		return nil
	}
	if err := v.applyClaimsIfDeleted(folder.Claim); err != nil {
		return err
	}
	claim, _, err := resource.Read(v.c.Context, v.cluster, v.claimRef(folder.Claim))
	if err != nil {
		return err
	}
	sum, _ := output.Field(claim, "metadata", "annotations", compose.FolderAnnotation).(string)
	text, _ := output.Field(claim, "metadata", "annotations", indexAnnotation).(string)
	var before fileIndex
	indexed := json.Unmarshal([]byte(text), &before) == nil
	changed, deleted := now.index.changesSince(before)
	switch {
	case sum == now.sum && indexed && len(changed) == 0:
		return nil
	case sum == now.sum && !indexed: // from an older release
	case sum != "" && !indexed, !now.whole && len(changed) == 0:
		v.warnFolder(folder, v.copyHint(folder), "has changed since it was copied into the volume %s, which stays as it is", folder.Claim)
	default:
		var conflict *conflictError
		if err := v.copyChanges(folder, changed, before, now.index); errors.As(err, &conflict) {
			v.warnFolder(folder, v.copyHint(folder), "has changed, but was not copied into the volume %s: %s", folder.Claim, conflict)
		} else if err != nil { // the next apply tries again
			v.warnFolder(folder, v.copyHint(folder), "has changed, but could not be copied into the volume %s: %s", folder.Claim, clierr.From(err).Message)
			return v.c.Context.Err()
		}
		if len(deleted) > 0 && now.whole {
			v.warnFolder(folder, "delete them with \"skein exec\"", "has lost %s, such as %s; the volume %s keeps them", filesText(len(deleted)), deleted[0], folder.Claim)
		}
	}
	return v.recordFolder(folder, now)
}

// applyClaimsIfDeleted creates a claim again whose data was retained.
func (v *volumeSetup) applyClaimsIfDeleted(claim string) error {
	if v.volumes[claim].GetKeptUntil() == 0 {
		return nil
	}
	return v.applyClaims()
}

func (v *volumeSetup) claimRef(name string) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: v.cluster.Namespace, Name: name}
}

func (v *volumeSetup) recordFolder(folder compose.Folder, state folderState) error {
	index, err := json.Marshal(state.index)
	if err != nil {
		return fmt.Errorf("encode the file index: %w", err)
	}
	annotations := map[string]string{compose.FolderAnnotation: state.sum, indexAnnotation: string(index)}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err != nil {
		return fmt.Errorf("encode the patch: %w", err)
	}
	_, err = v.cluster.Patch(v.c.Context, &skeinv1.PatchRequest{Object: v.claimRef(folder.Claim), MergePatch: patch})
	return err
}

// DisplayPath returns a path relative to the current directory, if it is inside it.
func DisplayPath(name string) string {
	if here, err := os.Getwd(); err == nil {
		if inside, err := filepath.Rel(here, name); err == nil && filepath.IsLocal(inside) {
			return "." + string(filepath.Separator) + inside
		}
	}
	return name
}

func (v *volumeSetup) warnFolder(folder compose.Folder, hint, format string, args ...any) {
	fmt.Fprintf(v.Stderr, "warning: %s\n", textutil.Sanitize(folder.At+": "+DisplayPath(folder.Path)+" "+fmt.Sprintf(format, args...)))
	if hint != "" {
		fmt.Fprintf(v.Stderr, "hint: %s\n", textutil.Sanitize(v.QualifyHint(hint)))
	}
}

// copyHint returns the commands that overwrite a volume with its local folder.
func (v *volumeSetup) copyHint(folder compose.Folder) string {
	if folder.Target == "" || folder.IsFile {
		return fmt.Sprintf("to replace the volume with the local files: \"skein down && skein volume rm %s\", then \"%s\"", folder.Claim, applyAgain(v.c))
	}
	return fmt.Sprintf("\"skein cp %s deploy/%s:%s\" copies it there, over files of the same names", textutil.ShellQuote(DisplayPath(folder.Path)+"/."), folder.App, textutil.ShellQuote(folder.Target))
}

// An access is a running container through which the files of a volume can be reached.
type access struct {
	pod               *skeinv1.ObjectRef
	container, target string
}

// findAccess returns a container that sees the named files of a folder's volume. For a directory it
// must be able to write them.
func (v *volumeSetup) findAccess(folder compose.Folder, names []string) (access, bool) {
	for _, pod := range v.pods {
		mounts := pod.mounts()
		for _, m := range mounts {
			covered := slices.ContainsFunc(mounts, func(inner storedMount) bool {
				return inner.container == m.container && strings.HasPrefix(inner.target, m.target+"/") &&
					slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(path.Join(m.target, name)+"/", inner.target+"/") })
			})
			if m.claim == folder.Claim && pod.runs(m.container) && (folder.IsFile || m.subPath == "" && !m.readOnly && !covered) {
				return access{pod: pod.ref(), container: m.container, target: m.target}, true
			}
		}
	}
	return access{}, false
}

// startAccess runs "sleep" in the image of a service, with the folder's volume mounted. The caller
// deletes the Pod, if one is returned.
func (v *volumeSetup) startAccess(folder compose.Folder) (access, error) {
	const name = "skein-volume"
	pod, err := v.createPod("copy", map[string]any{
		"volumes": []any{map[string]any{"name": name, "persistentVolumeClaim": map[string]any{"claimName": folder.Claim}}},
		"containers": []any{map[string]any{
			"name": name, "image": folder.Image, "imagePullPolicy": "IfNotPresent", "command": []any{"sleep", "600"},
			"securityContext": map[string]any{"runAsUser": 0},
			"volumeMounts":    []any{map[string]any{"name": name, "mountPath": "/" + name}},
		}},
	})
	if err != nil {
		return access{}, err
	}
	return access{pod: pod.GetObject(), container: name, target: "/" + name}, v.wait.All(v.c.Context, []*skeinv1.Applied{pod}, false)
}

// copyChanges writes the named files into a folder's volume, unless a service has changed one.
func (v *volumeSetup) copyChanges(folder compose.Folder, names []string, before, now fileIndex) error {
	if len(names) == 0 {
		return nil
	}
	through, running := v.findAccess(folder, names)
	if !running && !folder.IsFile {
		var err error
		if through, err = v.startAccess(folder); through.pod != nil {
			defer job.Remove(v.c.Context, v.Session, v.cluster, through.pod)
		}
		if err != nil {
			return err
		}
	}
	var stale []string
	for _, name := range names {
		sum, err := v.sumInVolume(folder, through, name)
		switch unreadable := connect.CodeOf(err) == connect.CodeFailedPrecondition; {
		case unreadable && before[name] == "": // a new file is not in the volume yet
			stale = append(stale, name)
		case unreadable:
			return &conflictError{name}
		case err != nil:
			return err
		case sum == now[name]:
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
	case folder.IsFile: // a mount point cannot be replaced from inside; the old volume can be undeleted
		_, err = v.restore(&skeinv1.RestoreVolumeStart{Claim: folder.Claim, Replace: true, WaitMs: -1}, func(a *volumeArchive) error { return a.addFolder(folder) })
	default:
		err = v.writeFiles(folder, through, stale)
	}
	if err == nil {
		fmt.Fprintf(v.Stdout, "persistentvolumeclaim/%s has the changes of %s: %s\n", textutil.Sanitize(folder.Claim), textutil.Sanitize(folder.Path), filesText(len(stale)))
	}
	return err
}

// sumInVolume returns the checksum of a file in a volume, or "" if there is no container to
// read it.
func (v *volumeSetup) sumInVolume(folder compose.Folder, through access, name string) (sum string, err error) {
	if through.pod == nil {
		return "", nil
	}
	read, target := v.readMount, through.target
	if !folder.IsFile {
		read, target = v.readFiles, path.Join(target, name)
	}
	err = read(through.pod, through.container, target, func(h *tar.Header, content io.Reader) (err error) {
		if h.Typeflag != tar.TypeReg {
			return &conflictError{name}
		}
		sum, err = shortSum(content)
		return err
	})
	return sum, err
}

func (v *volumeSetup) writeFiles(folder compose.Folder, through access, names []string) error {
	ctx, cancel := context.WithCancel(v.c.Context)
	defer cancel()
	stream, err := v.cluster.CopyIn(ctx)
	if err != nil {
		return err
	}
	start := &skeinv1.CopyInStart{Pod: through.pod, Container: through.container, Path: through.target, Archive: true}
	if err := stream.Send(&skeinv1.CopyInRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	out := bufio.NewWriterSize(archive.ChunkWriter{Stream: stream}, archive.ChunkSize)
	p := &archive.Packer{Warn: v.WarnSkipped, Out: tar.NewWriter(out), Linked: map[archive.Inode]string{}, Whole: folder.Path}
	for _, name := range names {
		if err = p.Add(filepath.Join(folder.Path, filepath.FromSlash(name)), name); err != nil {
			break
		}
	}
	if err == nil {
		err = errors.Join(p.Out.Close(), out.Flush())
	}
	if err != nil && !errors.Is(err, archive.ErrStreamClosed) {
		return err
	}
	answer, err := stream.CloseAndReceive()
	for _, notice := range answer.GetNotices() {
		v.WarnSkipped(notice)
	}
	return err
}

// folderSum is another one once files have come, gone or changed.
func folderSum(folder string) (string, error) {
	var size int64
	if err := eachFile(folder, func(_, _ string, info fs.FileInfo) error { size += info.Size(); return nil }); err != nil {
		return "", err
	}
	hash := sha256.New()
	err := eachFile(folder, func(at, below string, info fs.FileInfo) error {
		fmt.Fprintf(hash, "%q %d\n", below, info.Size())
		if size > maxCompared {
			return nil
		}
		file, err := os.Open(at)
		if err != nil {
			return err
		}
		defer file.Close()
		_, err = io.Copy(hash, file)
		return err
	})
	return hex.EncodeToString(hash.Sum(nil)[:12]), err
}

// eachFile calls f for the regular files of a folder, in the order of their names.
func eachFile(folder string, f func(at, below string, info fs.FileInfo) error) error {
	return filepath.WalkDir(folder, func(at string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		below, err := filepath.Rel(folder, at)
		if err != nil {
			return err
		}
		return f(at, filepath.ToSlash(below), info)
	})
}
