package connect_test

import (
	"regexp"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestDescribeNamespaceListsQuotasAndLimitRanges(t *testing.T) {
	w := apitest.New(t)
	const text = `{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: team, namespace: shop}, spec: {hard: {resourcequotas: 2, limits.memory: 4Gi}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: usual, namespace: shop}, spec: {limits: [{type: Container, max: {memory: 1Gi}}]}}`
	if _, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(text)}); err != nil {
		t.Fatal(err)
	}
	got, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "ns", Name: "shop"}})
	want := regexp.MustCompile(`(?s)ResourceQuota team:\s+Request:\s+resourcequotas: 1/2\s+Limit:\s+limits.memory: 0/4Gi\s+LimitRange usual:.*Max:\s+memory: 1Gi`)
	if err != nil || !want.MatchString(got.GetText()) {
		t.Errorf("Describe(): error %v; want a match for %s in:\n%s", err, want, got.GetText())
	}
}
