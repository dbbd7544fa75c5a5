package printer

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/consensus/state"
)

func certificateRow(t *testing.T) *state.Row {
	t.Helper()
	enc, err := object.Encode(&ingress.TLSCertificate{
		ObjectMeta: metav1.ObjectMeta{Name: "shop.test", UID: "cert", CreationTimestamp: metav1.NewTime(objecttest.Now)},
		Spec:       ingress.TLSCertificateSpec{Host: "shop.test", Issuer: ingress.IssuerLocal},
	})
	if err != nil {
		t.Fatal(err)
	}
	return state.RowOf(enc)
}

func TestDescribeIngress(t *testing.T) {
	row := writtenRow(t, objecttest.Ingress)
	obj, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	var related Related
	for _, h := range sites.New(state.New(), nil, objecttest.Now).Assume(obj).Check(row.Key).Hosts {
		related.Hosts = append(related.Hosts, Host{Host: h.Host, Site: h.Site, Rules: h.Rules})
	}
	text, err := Describe(row, related, objecttest.Now)
	for _, want := range []string{"shop.example.com: secret default/shop-tls", "/api", "api:80", "service api does not exist"} {
		if !strings.Contains(text, want) {
			t.Errorf("description lacks %q: %v\n%s", want, err, text)
		}
	}
}
