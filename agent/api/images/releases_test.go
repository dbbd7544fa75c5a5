package images_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestImagesOfKeptReleasesDoNotExpire(t *testing.T) {
	e := newExpiring(t, 5)
	const job = `{apiVersion: batch/v1, kind: Job, metadata: {name: web, namespace: shop, labels: {app.kubernetes.io/part-of: `
	const spec = `}}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: "web:5"}]}}}}`
	e.MustApply(job + "shop" + spec)
	e.Put(&release.History{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: release.ProjectHistory, UID: "history"},
		Releases: []release.Release{
			{Number: 1, Images: []release.Image{{Reference: "web:1"}}}, // its objects are not kept
			{Number: 2, ContentSize: 1, Images: []release.Image{{Reference: "web:2"}}},
			{Number: 3, ContentSize: 1, Images: []release.Image{{Reference: "web:5", Digest: digestOf(3)}}},
		},
	})

	e.set(&skeinv1.ExpireImagesRequest{Set: &skeinv1.ImageExpiry{Keep: 1}})
	e.want("235")

	e.MustApply(job + "other" + spec) // the project no longer has a workload
	e.want("5")
}
