//go:build kernel

package lab

import (
	"strings"
	"testing"
)

func TestUpJoinsNodesInBatches(t *testing.T) {
	name := startLab(t, 1)
	var out strings.Builder
	must(t, Up(t.Context(), Options{Name: name, Nodes: 8, Out: &out}))
	expect(t, "progress", out.String(), `n1 is already running
joining n2
joining n3
joining n4
joining n5
joining n6
6 of 8 nodes have joined
joining n7
joining n8
8 of 8 nodes have joined
`)
}
