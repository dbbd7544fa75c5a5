package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/node/imagecopies"
	"github.com/skein-dev/skein/consensus/state"
)

// checkImages checks for pushed images that exist only on this node. It reads the agent's on-disk
// copy of the cluster state. While the agent is running, that copy is at most a few seconds old.
func checkImages(dataDir string, confirmed bool, warnings io.Writer) error {
	id, err := identity.Load(bootstrap.IdentityDir(dataDir))
	if err != nil {
		return nil //nolint:nilerr // a host that never joined holds no pushed images
	}
	return checkOnlyCopies(agent.StoredReplica(dataDir), id.Name(), confirmed || bootstrap.Removed(dataDir), warnings)
}

// checkOnlyCopies returns an error if this node has the only copy of a pushed image. It prints a
// warning instead if the user has confirmed the loss, or if no other node is left to use the image.
func checkOnlyCopies(store *state.Store, self string, confirmed bool, warnings io.Writer) error {
	inv, err := imagecopies.Read(store)
	if err != nil {
		return err
	}
	only := inv.OnlyOn(self)
	if len(only) == 0 {
		return nil
	}
	if confirmed || !slices.ContainsFunc(inv.Nodes, func(n *imagecopies.Node) bool { return n.Up && n.Name != self }) {
		fmt.Fprintf(warnings, "warning: deleting the only copy of pushed images: %s\n", imagecopies.References(only))
		return nil
	}
	return &agent.UsageError{
		Text: fmt.Sprintf("this node has the only copy of pushed images: %s; nothing was changed", imagecopies.References(only)),
		Hint: "run \"skein node drain " + self + "\" while the agent is running to copy the images to another node, or pass --images to delete them",
	}
}
