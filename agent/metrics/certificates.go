package metrics

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	certificateFamilies families

	certificateStart = certificateFamilies.gauge("skein_certificate_start_timestamp_seconds",
		"Unix time from which the certificate is valid. Absent until one is issued.", "host", "issuer")
	certificateExpiry = certificateFamilies.gauge("skein_certificate_expiry_timestamp_seconds",
		"Unix time at which the certificate expires. Absent until one is issued.", "host", "issuer")
	certificateFailures = certificateFamilies.gauge("skein_certificate_failures",
		"Consecutive failed attempts to obtain the certificate.", "host", "issuer")
)

// certificates reports the state of the router's automatic certificates.
type certificates struct{ store *state.Store }

func (s certificates) collect(out *sink) {
	for _, row := range s.store.List(object.KindTLSCertificate, "", "") {
		c, err := object.Decode[ingress.TLSCertificate](row)
		if err != nil {
			out.fail(err)
			continue
		}
		if c.Spec.Unused {
			continue
		}
		labels := []string{c.Spec.Host, string(c.Spec.Issuer)}
		if c.Status.Secret != "" {
			out.emit(certificateStart, unixTime(c.Status.NotBefore.Time), labels...)
			out.emit(certificateExpiry, unixTime(c.Status.NotAfter.Time), labels...)
		}
		failures := c.Status.Failures
		if c.Status.Error != "" { // also set if no attempt is possible, as for a wildcard
			failures = max(failures, 1)
		}
		out.emit(certificateFailures, float64(failures), labels...)
	}
}
