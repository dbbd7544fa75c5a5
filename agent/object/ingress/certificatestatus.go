package ingress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/network/route"
)

// renewalGrace is how long after its due time a renewal may start before it is reported as overdue.
const renewalGrace = 2 * time.Hour

var certificateColumns = []kind.ColumnOf[TLSCertificate]{
	kind.NameColumn[TLSCertificate](),
	{Name: "ISSUER", Cell: func(c *TLSCertificate, _ *kind.TableOptions) string { return string(c.Spec.Issuer) }},
	{Name: "STATUS", Cell: func(c *TLSCertificate, opt *kind.TableOptions) string { return c.State(opt.Now) }},
	{Name: "EXPIRES", Cell: func(c *TLSCertificate, _ *kind.TableOptions) string { return c.date(c.Status.NotAfter.Time) }},
	{Name: "RENEWS", Cell: func(c *TLSCertificate, _ *kind.TableOptions) string {
		if c.Spec.Unused {
			return kind.None
		}
		return c.date(c.Status.RenewTime.Time)
	}},
	kind.AgeColumn[TLSCertificate](),
	{Name: "MESSAGE", Wide: true, Cell: func(c *TLSCertificate, _ *kind.TableOptions) string {
		return kind.OrNone(kind.OneLine(cmp.Or(c.Status.Error, c.Status.Postponed)))
	}},
}

func (c *TLSCertificate) date(t time.Time) string {
	if c.Status.Secret == "" {
		return kind.None
	}
	return t.UTC().Format(time.DateOnly)
}

// Valid reports whether a certificate exists and has not expired.
func (c *TLSCertificate) Valid(now time.Time) bool {
	return c.Status.Secret != "" && now.Before(c.Status.NotAfter.Time)
}

// State summarizes the status in one word.
func (c *TLSCertificate) State(now time.Time) string {
	s := &c.Status
	switch valid := c.Valid(now); {
	case c.Spec.Unused:
		return "Unused"
	case s.Secret != "" && !valid:
		return "Expired"
	case valid && s.Error != "":
		return "RenewalFailed"
	case s.Error != "":
		return "Failed"
	case s.Postponed != "":
		return "Postponed"
	case !valid:
		return "Pending"
	case s.Ordering || !now.Before(s.RenewTime.Time):
		return "Renewing"
	}
	return "Ready"
}

// Describe returns sentences about the certificate, the last failure and the next steps.
func (c *TLSCertificate) Describe(now time.Time) []string {
	var lines []string
	for _, clause := range c.clauses(now) {
		if !strings.HasPrefix(clause, c.Spec.Host) {
			clause = strings.ToUpper(clause[:1]) + clause[1:]
		}
		lines = append(lines, strings.TrimSuffix(clause, ".")+".")
	}
	return lines
}

func (c *TLSCertificate) clauses(now time.Time) []string {
	s := &c.Status
	var out []string
	add := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	switch {
	case s.Secret == "":
		add("no certificate has been issued yet")
	case c.Valid(now):
		add("the certificate from %s is valid until %s", cmp.Or(s.Directory, "the local CA"), formatTime(s.NotAfter.Time))
	default:
		add("the certificate expired on %s", formatTime(s.NotAfter.Time))
	}
	if r := c.leftover(); r != nil {
		add("the TXT record %s of an earlier order has not been removed yet: %s", r.Name, r.Error)
	}
	if c.Spec.Unused {
		return append(out, "no Ingress uses the certificate, so it will not be renewed")
	}
	if IsStaging(s.Directory) {
		add("clients do not trust certificates from a staging CA")
	}
	if s.Error != "" {
		add("the last attempt failed: %s", s.Error)
	}
	if s.Error != "" || s.Secret == "" && s.Waiting == "" {
		out = append(out, s.Advice...)
	}
	if s.Postponed != "" {
		add("the next certificate order is postponed: %s", s.Postponed)
	}
	switch {
	case s.Ordering && s.Waiting != "":
		add("a certificate order is waiting for %s", s.Waiting)
	case s.Ordering:
		add("a certificate order is in progress")
	case s.Postponed != "":
		add("the next attempt is at %s", formatTime(s.NextAttempt.Time))
	case !s.NextAttempt.IsZero():
		host := c.Spec.Host
		if strings.HasPrefix(host, "*") { // keep the shell from expanding it
			host = "'" + host + "'"
		}
		add(`the next attempt is at %s; run "skein router renew %s" to retry now`, formatTime(s.NextAttempt.Time), host)
	case s.Error != "" || s.Secret == "":
	case c.overdue(now):
		add("renewal was due on %s and has not started; only the leader renews certificates", formatTime(s.RenewTime.Time))
	case c.KeptFromStaging(now):
		add("the certificate is due on %s, and is not renewed while the Router names a staging CA", formatTime(s.RenewTime.Time))
	default:
		add("the certificate will be renewed on %s", formatTime(s.RenewTime.Time))
	}
	if c.Spec.Issuer == IssuerACME && (!strings.HasPrefix(c.Spec.Host, "*") || len(s.Orders) > 0) {
		add("%d of %d certificate orders are left for this week", c.OrdersLeft(now), c.OrderLimit())
	}
	return out
}

// leftover returns a record that could not be removed, or nil.
func (c *TLSCertificate) leftover() *ChallengeRecord {
	if i := slices.IndexFunc(c.Status.Records, func(r ChallengeRecord) bool { return r.Error != "" }); i >= 0 {
		return &c.Status.Records[i]
	}
	return nil
}

func (c *TLSCertificate) overdue(now time.Time) bool {
	s := &c.Status
	return s.Secret != "" && now.After(s.RenewTime.Add(renewalGrace)) && now.After(s.NextAttempt.Add(renewalGrace))
}

// Health reports a problem as soon as one attempt has failed, even if the current certificate
// remains valid for weeks.
func (c *TLSCertificate) Health(now time.Time) kind.Health {
	s := &c.Status
	subject := "certificate for " + c.Spec.Host
	if c.Spec.Host == route.AnyHost {
		subject = "default certificate"
	}
	report := func() []string { return []string{subject + ": " + strings.Join(c.clauses(now), "; ")} }
	switch valid := c.Valid(now); {
	case c.Spec.Unused && c.leftover() != nil:
		return kind.Health{Notes: report()}
	case c.Spec.Unused:
	case s.Error != "", c.overdue(now), !valid && s.Secret != "", s.Postponed != "" && (!valid || s.Directory != c.Spec.Directory):
		return kind.Health{Problems: report()}
	case !valid, s.Postponed != "", c.leftover() != nil, IsStaging(s.Directory), c.Spec.Issuer == IssuerACME && c.OrdersLeft(now) <= 1:
		return kind.Health{Notes: report()}
	}
	return kind.Health{}
}

func explainCertificate(e *kind.Explanation, c *TLSCertificate, _ kind.Facts) {
	lines := c.Describe(e.Now)
	e.State = lines[0]
	if len(lines) > 1 {
		e.Add("certificate", e.Now, "Status: "+c.State(e.Now), lines[1:]...)
	}
}
