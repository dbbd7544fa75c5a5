package lab

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// demoImages is the number of versions of the demo image.
const demoImages = 3

// awaitDemoImages waits until a new cluster has recorded the demo images. An agent that does not embed them
// must build them first.
func (l *Lab) awaitDemoImages(ctx context.Context) error {
	rpc, closeClient := l.rpcClient(l.Nodes[0])
	defer closeClient()
	client := skeinv1connect.NewImageServiceClient(rpc)

	recorded := poll(ctx, readyTimeout, func() bool {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		list, _ := client.ListImages(limited, &skeinv1.ListImagesRequest{}) // after an error, the list is empty
		demos := slices.DeleteFunc(list.GetImages(), func(e *skeinv1.ImageEntry) bool {
			return !e.GetPushed() || !slices.ContainsFunc(e.GetReferences(), imagename.IsDemo)
		})
		return len(demos) >= demoImages
	})
	if !recorded && ctx.Err() == nil {
		l.printf("the cluster does not have the demo images yet; see %s/*/agent.log", l.dir)
	}
	return ctx.Err()
}
