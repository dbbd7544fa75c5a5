package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// unstagedParts returns the parts to verify in advance, because no staging does so.
func (r *clusterRestore) unstagedParts(c *cli.Context, plan *skeinv1.RestoreClusterResponse) []clusterbackup.Part {
	switch {
	case c.Bool("no-verify"):
		return nil
	case stagesData(c, plan):
		return r.requiredImages(plan)
	}

	parts := r.requiredParts(plan)
	if c.Bool("dry-run") {
		for _, p := range r.hosts.writtenFiles() {
			parts = append(parts, p.part)
		}
	}
	return parts
}

// verify checks the parts before anything is changed.
func (r *clusterRestore) verify(ctx context.Context, parts []clusterbackup.Part) error {
	if len(parts) == 0 {
		return nil
	}
	if err := r.backup.RememberChecks(); err != nil {
		return err
	}

	for _, part := range parts {
		erase := r.showProgress("verifying")
		err := r.backup.Verify(ctx, part)
		erase()
		if err != nil {
			return err
		}
	}
	return nil
}

// requiredParts returns the images and then the volume archives that plan needs.
func (r *clusterRestore) requiredParts(plan *skeinv1.RestoreClusterResponse) []clusterbackup.Part {
	parts := r.requiredImages(plan)
	for _, g := range plan.GetGroups() {
		parts = append(parts, r.groupArchive(g))
	}
	return parts
}

func (r *clusterRestore) requiredImages(plan *skeinv1.RestoreClusterResponse) []clusterbackup.Part {
	return slices.DeleteFunc(r.backup.Contents.Of(clusterbackup.Image), func(p clusterbackup.Part) bool { return !slices.Contains(plan.GetImages(), p.Image) })
}

// groupArchive returns the part that holds a group's data. If there is none, it returns the zero
// Part, which fails when read.
func (r *clusterRestore) groupArchive(g *skeinv1.RestoreGroup) clusterbackup.Part {
	namespace := cmp.Or(r.start.GetNamespace(), g.GetNamespace()) // the groups of a copy have its namespace
	for _, part := range r.backup.Contents.Of(clusterbackup.Volumes) {
		if part.Namespace == namespace && len(g.GetClaims()) > 0 && slices.Contains(part.Claims, g.GetClaims()[0]) {
			return part
		}
	}
	return clusterbackup.Part{}
}

// importImages names each image, unless they would outnumber the lines of the projects.
func (r *clusterRestore) importImages(ctx context.Context, parts []clusterbackup.Part) error {
	summarize := len(r.projects) > 0 && len(parts) > 1
	for _, part := range parts {
		if err := r.importImage(ctx, part); err != nil {
			return err
		}
		if !summarize {
			fmt.Fprintf(r.out, "image %s imported\n", textutil.Sanitize(part.Image))
		}
	}

	if summarize {
		fmt.Fprintf(r.out, "%d images imported\n", len(parts))
	}
	return nil
}

func (r *clusterRestore) importImage(ctx context.Context, part clusterbackup.Part) error {
	return r.cluster.Repeat(ctx, func(ctx context.Context) error {
		out, err := r.sendImage(ctx, part)
		r.Warn(out.GetWarnings())
		return err
	})
}

// sendImage makes one attempt at an import. After an error, the caller must cancel ctx.
func (r *clusterRestore) sendImage(ctx context.Context, part clusterbackup.Part) (*skeinv1.ImportImageResponse, error) {
	erase := r.showProgress("importing")
	defer erase()

	archive, err := r.backup.Read(ctx, part)
	if err != nil {
		return nil, err
	}
	defer archive.Close()
	stream, err := r.cluster.ImportImage(ctx)
	if err != nil {
		return nil, err
	}
	if err := streamChunks(archive, func(b []byte) error { return stream.Send(&skeinv1.ImportImageRequest{Chunk: b}) }); err != nil {
		return nil, err
	}
	return stream.CloseAndReceive()
}

// restoreInTurn binds the claims of each group as soon as their data is written.
func (r *clusterRestore) restoreInTurn(ctx context.Context, groups []*skeinv1.RestoreGroup) error {
	for _, g := range groups {
		out, err := r.sendGroup(ctx, g)
		if err != nil {
			return err
		}
		r.printRestored(g, out)
	}
	return nil
}

func (r *clusterRestore) sendGroup(ctx context.Context, g *skeinv1.RestoreGroup) (*skeinv1.RestoreVolumeResponse, error) {
	erase := r.showProgress("restoring")
	defer erase()

	archive, err := r.backup.Read(ctx, r.groupArchive(g))
	if err != nil {
		return nil, err
	}
	defer archive.Close()

	start := &skeinv1.RestoreVolumeStart{Namespace: g.GetNamespace(), Claim: g.GetClaims()[0], Group: true, Node: g.GetNode(), Replace: r.start.GetReplace()}
	return upload.Volume{Cluster: r.cluster, Start: start}.FromArchives(ctx, archive)
}

// streamChunks sends everything in r. It returns only read errors. If a send fails, the caller gets
// the cause from the stream's response.
func streamChunks(r io.Reader, send func([]byte) error) error {
	return upload.SendArchives([]io.Reader{r}, func(chunk []byte, _ bool) error { return send(chunk) })
}
