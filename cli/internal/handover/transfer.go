package handover

import (
	"context"
	"errors"
	"io"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Transfer makes the node perform a step on the local volumes of some projects. total is the number of
// bytes that it is expected to copy, or 0 if that is unknown.
func (h *Host) Transfer(ctx context.Context, cluster Cluster, projects []*dockerproject.Project, step dockerproject.Step, total int64) error {
	report, erase := h.progress("copying")
	defer erase()

	var finished int64
	for _, p := range projects {
		if !p.HasLocalVolumes() {
			continue
		}

		var copied int64
		err := cluster.Transfer(ctx, p.Namespace, step, func(bytes int64, notice string) {
			if notice != "" {
				erase()
				h.Printf("note: %s: %s", p.Namespace, notice)
				return
			}
			copied = bytes
			report(finished+copied, max(total, finished+copied))
		})
		if err != nil {
			return err
		}
		finished += copied
	}
	return nil
}

func (m *Move) transfer(ctx context.Context, step dockerproject.Step) error {
	return m.Transfer(ctx, m.Cluster, m.Group, step, 0)
}

func (r *remote) Transfer(ctx context.Context, namespace string, step dockerproject.Step, progress func(copied int64, notice string)) error {
	return r.cluster.Repeat(ctx, func(ctx context.Context) error {
		stream, err := r.cluster.TransferDockerVolumes(client.Idempotent(ctx), &skeinv1.TransferDockerVolumesRequest{Namespace: namespace, Step: string(step)})
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed

		for {
			msg, err := stream.Receive()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
			progress(msg.GetCopiedBytes(), msg.GetNotice())
		}
	})
}

func (r *remote) ReplacedClaim(ctx context.Context, p *dockerproject.Project) (string, error) {
	list, err := r.cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: p.Namespace})
	if err != nil {
		return "", err
	}

	current := live.VolumesByClaim(list.GetVolumes())
	for _, v := range p.Volumes {
		info := current[v.Claim]
		isSame := info.GetVolume() == v.ID && info.GetNode() == p.Node && info.GetMirror() == nil
		if v.ID != "" && !isSame {
			return v.Claim, nil
		}
	}
	return "", nil
}
