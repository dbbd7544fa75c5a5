package printer

import (
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
)

func (d *description) certificate(c *ingress.TLSCertificate) {
	d.put("Host", c.Spec.Host)
	d.put("Issuer", string(c.Spec.Issuer))
	if c.Spec.Directory != "" {
		d.put("Directory", c.Spec.Directory)
	}
	d.put("Status", c.State(d.now))
	d.put("Secret", kind.OrNone(c.Status.Secret))
	d.put("Serial", kind.OrNone(c.Status.Serial))
	var addresses []string
	for _, addr := range c.Status.Addresses {
		addresses = append(addresses, addr.String())
	}
	if len(addresses) > 0 {
		d.putList("Addresses", addresses)
	}
	d.putList("Details", c.Describe(d.now))
}
