package volumes

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// copyDir creates a claim's volume from a local directory and returns the volume's node. If node is
// not empty, the volume is created there.
func (v *Setup) copyDir(ctx context.Context, dir compose.LocalCopy, node string) (string, error) {
	state, stateErr := localfiles.Read(dir) // read first, so that the next apply detects edits made during the copy
	files := 0
	out, err := v.restore(ctx, &skeinv1.RestoreVolumeStart{Claim: dir.Claim, Node: node}, func(archive *volumeArchive) error {
		defer func() { files = archive.Files() }()
		return whileUnchanged(dir, func() error { return archive.addTree(dir) })
	})
	if ctx.Err() != nil && err != nil {
		return "", ctx.Err()
	}
	if err != nil {
		f := *clierr.From(err)
		f.Message = dir.At + ": copy " + dir.Path + ": " + f.Message
		return "", &f
	}
	if stateErr == nil {
		if err := localfiles.Record(ctx, v.Cluster, dir.Claim, state); err != nil {
			return "", err
		}
	}
	fmt.Fprintf(v.Stdout, "persistentvolumeclaim/%s populated from %s: %s, %s, on %s\n",
		textutil.Sanitize(dir.Claim), textutil.Sanitize(dir.Path), localfiles.FilesText(files), bytesize.BinaryWithUnit(out.GetFilled().GetBytes()), textutil.Sanitize(out.GetNode()))
	if dir.IsFile {
		fmt.Fprintf(v.Stderr, "note: %s\n", textutil.Sanitize(dir.At+": "+localfiles.DisplayPath(dir.Path)+" is stored in a volume, so the services that mount it run on the same node; a small file mounted with "+
			":ro does not need a volume"))
	}
	return out.GetNode(), nil
}

// applyClaimsIfDeleted recreates a deleted claim whose data was retained.
func (v *Setup) applyClaimsIfDeleted(ctx context.Context, claim string) error {
	if v.volumes[claim].GetKeptUntil() == 0 {
		return nil
	}
	return v.ApplyClaims(ctx)
}

func (v *Setup) ClaimRef(name string) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: v.Cluster.Namespace, Name: name}
}

// restore replaces a claim's volume with a new one that contains the files added by fill. If fill
// fails, the claim is unchanged.
func (v *Setup) restore(ctx context.Context, start *skeinv1.RestoreVolumeStart, fill func(*volumeArchive) error) (*skeinv1.RestoreVolumeResponse, error) {
	if err := v.ApplyClaims(ctx); err != nil {
		return nil, err
	}

	// If an interrupted attempt has had its effect, the next one stores the same files again.
	var out *skeinv1.RestoreVolumeResponse
	err := v.Cluster.Repeat(ctx, func(ctx context.Context) (err error) {
		out, err = v.sendVolume(ctx, start, fill)
		return err
	})
	return out, err
}

// sendVolume makes one attempt at restore.
func (v *Setup) sendVolume(ctx context.Context, start *skeinv1.RestoreVolumeStart, fill func(*volumeArchive) error) (*skeinv1.RestoreVolumeResponse, error) {
	start.Namespace = v.Cluster.Namespace
	start.CurrentData = true // no Job runs again because of it

	about := volumearchive.About{Claim: v.Cluster.Namespace + "/" + start.GetClaim(), Moment: v.Now(), Size: spec.DefaultClaimSize}
	return upload.Volume{Cluster: v.Cluster, Start: start}.FromFiles(ctx, about, func(_ context.Context, w *volumearchive.Writer) error {
		bar := v.NewBar("copying to " + start.GetClaim())
		defer bar.Clear()
		return fill(&volumeArchive{Writer: w, local: volumesource.NewCopier(w, bar.Set)})
	})
}

// volumeArchive adds local files to the archive of a volume.
type volumeArchive struct {
	*volumearchive.Writer
	local *volumesource.Copier
}

// addTree adds a local directory to the archive. A nested path that is stored in another claim
// becomes an empty mount point.
func (a *volumeArchive) addTree(dir compose.LocalCopy) error {
	dirs := map[string]bool{}
	var addDir func(name string) error
	addDir = func(name string) error {
		if dirs[name] {
			return nil
		}

		dirs[name] = true
		if name != "." {
			if err := addDir(path.Dir(name)); err != nil {
				return err
			}
		}
		return a.Add(name, &tar.Header{Typeflag: tar.TypeDir, Mode: 0o755}, nil)
	}
	err := localfiles.Walk(dir, func(localName, name string, info fs.FileInfo) error {
		if info.IsDir() {
			dirs[name] = true
		} else if err := addDir(path.Dir(name)); err != nil {
			return err
		}
		if info.Mode()&(fs.ModeDevice|fs.ModeNamedPipe|fs.ModeIrregular) != 0 {
			return nil // programs recreate their pipes
		}
		return a.local.Add(localName, name, info)
	})
	for _, nested := range dir.Nested {
		if err == nil && !nested.IsFile {
			err = addDir(nested.Path)
		} else if err == nil {
			err = errors.Join(addDir(path.Dir(nested.Path)), a.Add(nested.Path, &tar.Header{Typeflag: tar.TypeReg, Mode: 0o644}, strings.NewReader("")))
		}
	}
	return err
}
