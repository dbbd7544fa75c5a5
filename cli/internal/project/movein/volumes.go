package movein

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// createClaims creates the claims of the manifest and of the imports. They get no volume yet.
func (c *conversion) createClaims(ctx context.Context, imports []plan.Import) error {
	project := *c.manifest.Project
	project.Objects = slices.DeleteFunc(slices.Clone(project.Objects), func(o compose.Object) bool {
		return o.Fields["kind"] != "PersistentVolumeClaim" && o.Fields["kind"] != "PersistentVolume"
	})
	if len(project.Objects) > 0 {
		claims, err := manifest.FromProject(&project)
		if err != nil {
			return err
		}
		request := manifest.NewRequest(claims, c.request())
		request.MoreFollows = true
		if _, err := c.cluster.Apply(client.Idempotent(ctx), request); err != nil {
			return claims.Locate(err)
		}
	}

	for _, v := range imports {
		if err := c.adaptClaim(ctx, &project, v); err != nil {
			return err
		}
	}
	return nil
}

// adaptClaim creates the claim of an import if the manifest lacks it, and enlarges it if necessary.
func (c *conversion) adaptClaim(ctx context.Context, project *compose.Manifest, v plan.Import) error {
	ref := &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: c.cluster.Namespace, Name: v.Claim}
	if (v.External || v.ReplicaOf != "") && !resource.Exists(ctx, c.cluster, ref) {
		if err := applyObject(ctx, c.cluster, extraClaim(project, v)); err != nil {
			return err
		}
	}
	if v.Size == 0 {
		return nil
	}

	claim, _, err := resource.Read(ctx, c.cluster, ref)
	if err != nil {
		return err
	}
	text, _ := output.Field(claim, "spec", "resources", "requests", "storage").(string)
	if size, _ := spec.ClaimBytes(text); size >= v.Size {
		return nil
	}

	// The file states no size, so the larger one is a default too.
	const format = `{"metadata": {"annotations": {%q: "%[2]dGi"}}, "spec": {"resources": {"requests": {"storage": "%[2]dGi"}}}}`
	patch := fmt.Appendf(nil, format, plan.DefaultSizeAnnotation, v.Size>>30)
	_, err = c.cluster.Patch(client.Idempotent(ctx), &skeinv1.PatchRequest{Object: ref, MergePatch: patch})
	return err
}

// extraClaim returns the claim of an external volume, or of a further replica's anonymous volume.
func extraClaim(project *compose.Manifest, v plan.Import) map[string]any {
	annotations := map[string]any{plan.DefaultSizeAnnotation: spec.DefaultClaimSize}
	meta := map[string]any{"name": v.Claim, "annotations": annotations}
	claim := map[string]any{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": map[string]any{
		"accessModes": []string{"ReadWriteOnce"}, "resources": map[string]any{"requests": map[string]string{"storage": spec.DefaultClaimSize}},
	}}

	for _, model := range project.Objects {
		if model.Name() != v.ReplicaOf {
			continue
		}
		inherited, _ := output.Field(model.Fields, "metadata", "annotations").(map[string]any)
		maps.Copy(annotations, inherited)
		annotations[mountopts.AnnotationReplica] = strconv.Itoa(v.Replica)
		meta["labels"] = output.Field(model.Fields, "metadata", "labels")
		claim["spec"] = model.Fields["spec"]
	}
	return claim
}

// maxImports limits how many volumes are copied at once.
const maxImports = 4

func (s *clusterSteps) Import(ctx context.Context, g *plan.Group, checkpoint checkpointFunc) error {
	var count int
	var total int64
	for _, p := range g.Projects {
		for _, v := range p.Imports {
			count++
			total += v.Work()
		}
	}
	if count == 0 {
		return nil
	}

	s.Printf("Copying the volumes of %s (%s)", g.Names(), bytesize.Decimal(total))
	progress := newCopyProgress(s.Session, total)
	defer progress.bar.Clear()

	copying, ctx := errgroup.WithContext(ctx)
	copying.SetLimit(maxImports)
	for _, p := range g.Projects {
		for _, v := range p.Imports {
			copying.Go(func() error {
				if err := s.importUnlessCurrent(ctx, p, v, progress, checkpoint); err != nil {
					return prefixed("copy the volume "+v.Target+" of "+p.Name+"/"+v.Service, err)
				}
				return nil
			})
		}
	}
	return copying.Wait()
}

// minCheckpoint is the size below which a volume is copied again after an interruption, because its
// fingerprint and its record would prolong each move for little gain.
const minCheckpoint = 64 << 20

// importUnlessCurrent copies a volume, unless an interrupted command has done so and neither side has changed.
func (s *clusterSteps) importUnlessCurrent(ctx context.Context, p *plan.Project, v plan.Import, progress *copyProgress, checkpoint checkpointFunc) error {
	attempt := func(ctx context.Context) error { return s.importVolume(ctx, p.Namespace, v, progress) }
	if v.Work() < minCheckpoint {
		return s.cluster.Repeat(ctx, attempt)
	}

	// A change after this makes the fingerprint differ from every later one.
	files, err := volumesource.Fingerprint(ctx, v.Path)
	if err != nil {
		return clierr.Failed("", "%s", clierr.From(err).Message) // its hints are for "volume import"
	}
	current, err := s.fingerprint(ctx, p.Namespace, v.Claim, files)
	if err != nil {
		return err
	}
	if current != "" && current == v.Fingerprint {
		progress.skip(v)
		return nil
	}

	if err := s.cluster.Repeat(ctx, attempt); err != nil {
		return err
	}
	v.Fingerprint, err = s.fingerprint(ctx, p.Namespace, v.Claim, files)
	if err != nil {
		return err
	}
	return checkpoint(p, v.Volume)
}

// fingerprint combines that of Docker's files with the claim's volume, which a restore replaces, and its
// node, which a failover changes. It returns "" if the claim has no volume.
func (s *clusterSteps) fingerprint(ctx context.Context, namespace, claim, files string) (string, error) {
	list, err := s.cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: namespace})
	volume := live.VolumesByClaim(list.GetVolumes())[claim]
	isBound := volume.GetVolume() != "" && volume.GetKeptUntil() == 0
	if err != nil || !isBound {
		return "", err
	}
	return files + " " + volume.GetVolume() + " " + volume.GetNode(), nil
}

// importVolume makes one attempt. The claim changes only once all data is durable.
func (s *clusterSteps) importVolume(ctx context.Context, namespace string, v plan.Import, progress *copyProgress) error {
	start := &skeinv1.RestoreVolumeStart{Namespace: namespace, Claim: v.Claim, Node: s.Node, Replace: true, WaitMs: -1, NodeIsOff: new(false)}

	// With the name of its claim, the node can write a mirrored volume without a second copy. It does not
	// for an import, which may be the only copy of its files.
	about := volumearchive.About{Claim: namespace + "/" + v.Claim, Moment: s.Session.Now(), Size: spec.DefaultClaimSize}
	_, err := upload.Volume{Cluster: s.cluster, Start: start}.FromFiles(ctx, about, func(ctx context.Context, w *volumearchive.Writer) error {
		return volumesource.CopyDir(ctx, w, v.Path, func(done, _ int64) { progress.set(v.Name, done) })
	})
	if upload.IsSourceError(err) {
		return clierr.Failed("", "%s", clierr.From(err).Message) // its hints are for "volume import"
	}
	return err
}

// logInterval separates the lines of progress without a terminal.
const logInterval = 5 * time.Second

// copyProgress shows the sum of concurrent copies.
type copyProgress struct {
	session *cmdutil.Session
	bar     *output.Bar
	total   int64
	started time.Time

	mu     sync.Mutex
	done   map[string]int64 // by volume
	logged time.Time
}

func newCopyProgress(s *cmdutil.Session, total int64) *copyProgress {
	bar := output.NewBar(output.NewProgress(s.Redraw, true, s.Columns), "copying", s.Now)
	return &copyProgress{session: s, bar: bar, total: total, started: s.Now(), logged: s.Now(), done: map[string]int64{}}
}

// skip counts a volume that needs no copy.
func (p *copyProgress) skip(v plan.Import) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done[v.Name] = v.Work()
	p.bar.Clear()
	fmt.Fprintln(p.session.Stderr, textutil.Sanitize("  "+v.Target+" of "+v.Service+" was copied before the interruption, and is unchanged"))
}

func (p *copyProgress) set(volume string, done int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done[volume] = done
	var sum int64
	for _, n := range p.done {
		sum += n
	}

	switch now := p.session.Now(); {
	case p.session.ErrTTY:
		p.bar.Set(sum, p.total)
	case now.Sub(p.logged) >= logInterval:
		p.logged = now
		fmt.Fprintf(p.session.Stderr, "  copied %s\n", bytesize.Progress(sum, p.total, now.Sub(p.started)))
	}
}
