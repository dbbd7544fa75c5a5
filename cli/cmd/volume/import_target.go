package volume

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An importTarget is the claim that an import fills.
type importTarget struct {
	cluster      *client.Cluster
	claim, node  string
	about        volumearchive.About
	local        *compose.LocalCopy // the local files of the claim's Compose project, if it has any
	growHint     string             // how to make the claim larger
	replace      bool
	mirrored     bool   // the claim's new volume will be mirrored
	emptyVolume  string // the claim's volume, if it was found to be empty
	formerVolume string // the claim's volume before the import, if it had one
	files        int    // number of files sent, excluding directories
}

// prepareImport finds the claim and checks that the import may fill it.
func prepareImport(s *cmdutil.Session, c *cli.Context) (*importTarget, error) {
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, err
	}
	t := &importTarget{cluster: cluster, claim: c.Args().First(), node: c.String("node"), replace: c.Bool("replace")}
	inProject, err := convert.FindClaim(c.Context, projectflags.Parse(s, c), cluster, t.claim)
	if err != nil {
		return nil, err
	}
	s.Cluster = cluster // hints use its namespace, and the conversion has opened other clients
	if inProject != nil {
		t.claim = inProject.Name
	}
	declared := inProject != nil && inProject.Declared
	if declared && (c.IsSet("size") || c.IsSet("mirrored")) {
		return nil, clierr.Usage("set x-skein: {size: SIZE, mirrored: true} on the volume", "--size and --mirrored do not apply to a volume of a Compose file")
	}
	list, err := cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace})
	if err != nil {
		return nil, err
	}
	if err := t.checkEmpty(c.Context, list.GetVolumes()); err != nil {
		return nil, notImported(err)
	}
	t.formerVolume = t.volumeOf(list.GetVolumes()).GetVolume()
	if inProject != nil {
		t.node = cmp.Or(t.node, inProject.Node(list.GetVolumes()))
	}
	if declared {
		if err := inProject.Apply(c.Context, projectflags.Parse(s, c), cluster); err != nil {
			return nil, err
		}
		if dir, ok := inProject.LocalFiles(); ok {
			t.local = &dir
		}
	}
	t.about = volumearchive.About{Moment: s.Now()}
	err = t.describeClaim(c)
	if declared {
		t.growHint = "set a larger size with x-skein: {size: SIZE} on a named volume in the Compose file"
	}
	return t, err
}

// supersedeLocalFiles keeps the next apply from copying the project's local files over the imported ones.
func (t *importTarget) supersedeLocalFiles(ctx context.Context, s *cmdutil.Session) error {
	if t.local == nil {
		return nil
	}

	path := localfiles.DisplayPath(t.local.Path)
	if err := localfiles.RecordImport(ctx, t.cluster, *t.local); err != nil {
		return clierr.Failed("move that directory away before the next apply", "the files were imported, but apply may still copy those in %s: %s", path, clierr.From(err).Message)
	}
	fmt.Fprintf(s.Stderr, "note: apply will not copy the files that are now in %s over the imported data\n", textutil.Sanitize(path))
	return nil
}

// describeClaim sets the size of the claim, and its manifest if it does not exist. The cluster
// creates such a claim together with its data, so that no Pod can start with an empty volume.
func (t *importTarget) describeClaim(c *cli.Context) error {
	claim, _, err := resource.Read(c.Context, t.cluster, &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: t.cluster.Namespace, Name: t.claim})
	if err == nil {
		if c.IsSet("size") || c.IsSet("mirrored") {
			return clierr.Usage("omit the flags", "persistentvolumeclaim/%s exists, but --size and --mirrored apply only to a new claim", t.claim)
		}
		t.about.Size, _ = output.Field(claim, "spec", "resources", "requests", "storage").(string)
		t.growHint = fmt.Sprintf(`grow it with "skein patch pvc/%s -p 'spec: {resources: {requests: {storage: SIZE}}}'"`, t.claim)
		list, err := t.listVolumes(c.Context)
		t.formerVolume = t.volumeOf(list.GetVolumes()).GetVolume() // the project's claim may just have got one
		t.mirrored = hasMirror(list)
		return err
	}
	if connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	t.about.Size = cmp.Or(c.String("size"), spec.DefaultClaimSize)
	t.growHint = "choose a larger size with --size"
	// The access mode is immutable. This one suits Compose files and most manifests.
	want := map[string]any{"accessModes": []string{"ReadWriteOnce"}, "resources": map[string]any{"requests": map[string]string{"storage": t.about.Size}}}
	t.mirrored = c.Bool("mirrored")
	if t.mirrored {
		want["storageClassName"] = "mirrored"
	}
	t.about.Manifest, err = json.Marshal(map[string]any{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": map[string]string{"name": t.claim}, "spec": want})
	if err != nil {
		return err
	}
	// Find an invalid name or an exceeded quota before the transfer.
	_, err = t.cluster.Apply(c.Context, &skeinv1.ApplyRequest{Manifest: t.about.Manifest, Filename: "the new claim", Namespace: t.cluster.Namespace, DryRun: true})
	return err
}

// listVolumes returns the claim's current and former volumes.
func (t *importTarget) listVolumes(ctx context.Context) (*skeinv1.ListVolumesResponse, error) {
	return t.cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: t.cluster.Namespace, Claims: []string{t.claim}})
}

// hasMirror reports whether the listed claim has a mirrored volume, or has none yet and will get one.
func hasMirror(list *skeinv1.ListVolumesResponse) bool {
	return slices.ContainsFunc(list.GetVolumes(), func(v *skeinv1.VolumeInfo) bool {
		return v.GetMirror() != nil && v.GetKeptUntil() == 0 && !v.GetReplaced() && !v.GetRemoving()
	})
}

// volumeOf returns the volume that the claim has, or would get back if it were recreated.
func (t *importTarget) volumeOf(volumes []*skeinv1.VolumeInfo) (found *skeinv1.VolumeInfo) {
	for _, v := range volumes {
		if v.GetClaim() == t.claim && v.GetVolume() != "" && !v.GetRemoving() && !v.GetReplaced() && !v.GetDiscarded() && (found == nil || v.GetKeptUntil() == 0) {
			found = v
		}
	}
	return found
}

const hintReplace = "add --replace to replace the data; the old data is then kept for up to seven days"

// checkEmpty returns an error if the import would replace data without --replace.
func (t *importTarget) checkEmpty(ctx context.Context, volumes []*skeinv1.VolumeInfo) error {
	const surelyData = 1 << 20 // more than the directory of an empty volume uses
	refuse := func(hint, format string, args ...any) error {
		return &clierr.Failure{Message: "persistentvolumeclaim/" + t.claim + " " + fmt.Sprintf(format, args...), Hint: hint, Code: clierr.ExitUnsafe}
	}
	v := t.volumeOf(volumes)
	switch {
	case v == nil || t.replace:
		return nil
	case v.GetKeptUntil() != 0:
		return refuse(`recover it with "skein volume undelete `+t.claim+`", or add --replace`, "was deleted, but its data is still kept")
	case len(v.GetPods()) > 0:
		return refuse("add --replace to replace the data and restart the Pods; the old data is then kept for up to seven days", "is in use by pod/%s", strings.Join(v.GetPods(), ", pod/"))
	case v.GetMirror() == nil && v.GetUsedBytes() > surelyData:
		return refuse(hintReplace, "already has data")
	}
	switch empty, err := t.isEmpty(ctx); {
	case ctx.Err() != nil:
		return errInterrupted
	case err != nil:
		return refuse(hintReplace, "may have data: %s", clierr.From(err).Message)
	case !empty:
		return refuse(hintReplace, "already has data")
	}
	t.emptyVolume = v.GetVolume()
	return nil
}

// isEmpty reads the start of a backup, because the measured usage of a volume may be out of date.
func (t *importTarget) isEmpty(ctx context.Context) (empty bool, err error) {
	err = t.cluster.Repeat(ctx, func(ctx context.Context) error {
		stream, err := t.cluster.SaveVolume(ctx, &skeinv1.SaveVolumeRequest{Namespace: t.cluster.Namespace, Claim: t.claim})
		if err != nil {
			return err
		}
		empty, err = volumearchive.IsEmpty(&chunkReader{receive: stream.Receive})
		return err
	})
	return empty, err
}

type chunkReader struct {
	receive func() (*skeinv1.SaveVolumeResponse, error)
	pending []byte
}

func (r *chunkReader) Read(b []byte) (int, error) {
	for len(r.pending) == 0 {
		msg, err := r.receive()
		if err != nil {
			return 0, err
		}
		r.pending = msg.GetChunk()
	}
	n := copy(b, r.pending)
	r.pending = r.pending[n:]
	return n, nil
}

// checkUnchanged repeats checkEmpty at the end of the transfer, because a Pod or another import may
// have filled the claim in the meantime.
func (t *importTarget) checkUnchanged(ctx context.Context) error {
	if t.replace {
		return nil
	}
	list, err := t.cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: t.cluster.Namespace})
	if err != nil {
		return err
	}
	return t.checkEmpty(ctx, list.GetVolumes())
}
