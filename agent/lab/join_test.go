//go:build kernel

package lab

import (
	"strings"
	"testing"
)

func TestUpJoinsNodesInBatches(t *testing.T) {
	name := raiseLab(t, 1)
	var out strings.Builder
	must(t, Up(t.Context(), Order{Name: name, Nodes: 8, Out: &out}))
	expect(t, "progress", out.String(), `n1 runs already
n2 joins
n3 joins
n4 joins
n5 joins
n6 joins
6 of 8 nodes have joined
n7 joins
n8 joins
8 of 8 nodes have joined
`)
}
