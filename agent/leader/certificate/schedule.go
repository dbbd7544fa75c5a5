package certificate

import (
	"crypto/x509"
	"errors"
	"fmt"
	"hash/fnv"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/publicsuffix"

	"github.com/skein-dev/skein/agent/leader/certificate/acmeclient"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/object/ingress"
)

// Rate limits on orders, in addition to TLSCertificate.OrderLimit. The numbers in parentheses are
// the corresponding, higher limits of Let's Encrypt.
const (
	hourlyFailures = 4  // failed validations per name and hour (5)
	hourlyOrders   = 12 // orders per name and hour, so that one name cannot use up the account's limit
)

// A hold describes a rate limit that has been reached. The zero value means that no limit has been
// reached.
type hold struct {
	until  time.Time
	reason string
}

func (h hold) or(other hold) hold {
	if other.until.After(h.until) {
		return other
	}
	return h
}

// limit returns a hold if n or more of the orders match and are less than period old.
func limit(orders []ingress.Order, now time.Time, n int, period time.Duration, reason string, match func(ingress.Order) bool) hold {
	var times []time.Time
	for _, o := range orders {
		if match(o) && now.Sub(o.Time.Time) < period {
			times = append(times, o.Time.Time)
		}
	}
	if len(times) < n {
		return hold{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return hold{times[len(times)-n].Add(period), fmt.Sprintf(reason, len(times))}
}

func ordersAt(c *ingress.TLSCertificate, directory string) []ingress.Order {
	return slices.DeleteFunc(slices.Clone(c.Status.Orders), func(o ingress.Order) bool { return o.Directory != directory })
}

func anyOrder(ingress.Order) bool { return true }

// nameHold applies the per-name rate limits, which are enforced for every CA.
func nameHold(c *ingress.TLSCertificate, now time.Time) hold {
	orders := ordersAt(c, c.Spec.Directory)
	h := limit(orders, now, c.OrderLimit(), ingress.Week, "%d certificates were issued for this name within a week",
		func(o ingress.Order) bool { return o.Stage == ingress.OrderFinalized })
	h = h.or(limit(orders, now, hourlyFailures, time.Hour, "%d validations failed within an hour",
		func(o ingress.Order) bool { return o.Stage == ingress.OrderValidating }))
	h = h.or(limit(orders, now, hourlyOrders, time.Hour, "%d orders failed within an hour",
		func(o ingress.Order) bool { return o.Stage == ingress.OrderCreated }))
	if c.Status.RetryAfter.After(now) {
		h = h.or(hold{c.Status.RetryAfter.Time, "the CA asked to retry later"})
	}
	return h
}

func registeredDomain(host string) string {
	if domain, err := publicsuffix.EffectiveTLDPlusOne(strings.TrimPrefix(host, "*.")); err == nil {
		return domain
	}
	return host
}

// isLetsEncrypt reports whether a directory is on one of the servers of Let's Encrypt.
func isLetsEncrypt(directory string) bool {
	u, err := url.Parse(directory)
	return err == nil && strings.HasSuffix(strings.ToLower(strings.TrimSuffix(u.Hostname(), ".")), ".letsencrypt.org")
}

// pruneOrders removes the orders that no longer count toward any limit, and those that a leader
// with a wrong clock dated far in the future.
func pruneOrders(orders []ingress.Order, now time.Time) []ingress.Order {
	return slices.DeleteFunc(orders, func(o ingress.Order) bool {
		age := now.Sub(o.Time.Time)
		return age >= ingress.Week || age >= accountPeriod && o.Stage != ingress.OrderFinalized || age < -24*time.Hour
	})
}

// earlyRetryDelay outlasts the CA's cached copy of the previous challenge record.
const earlyRetryDelay = recordTTL + 5*time.Second

// An earlyRetry is the state of the one extra attempt that follows a failed DNS validation. The CA
// may only have asked a name server that did not have the record yet.
type earlyRetry uint8

const (
	retryUnused earlyRetry = iota
	retryScheduled
	retryUsed // until the next series of failures
)

// after returns the state after a failed attempt. failures counts the attempts that have failed in a
// row, including this one.
func (r earlyRetry) after(err error, failures int) earlyRetry {
	if failures > 1 && r != retryUnused {
		return retryUsed
	}

	attempt, _ := errors.AsType[attemptError](err)
	for _, cause := range attempt {
		if refusal, ok := errors.AsType[*acmeclient.Error](cause); ok && refusal.Challenge == acmeclient.DNS01 && refusal.Type != acmeclient.TypeCAA {
			return retryScheduled
		}
	}
	return retryUnused
}

// backoff returns the delay after a failed attempt. c.Status.Failures and retry must already include
// that attempt. The delay is at most an hour after an outage and at most a day after a refusal. It is
// shorter close to the certificate's expiry.
func backoff(c *ingress.TLSCertificate, err error, retry earlyRetry, now time.Time) time.Duration {
	doublings := c.Status.Failures - 1
	switch retry {
	case retryScheduled:
		return earlyRetryDelay
	case retryUsed:
		doublings--
	}

	first := 5 * time.Second
	longest := time.Hour
	if refusal := (*acmeclient.Error)(nil); errors.As(err, &refusal) && !refusal.Temporary() ||
		errors.Is(err, errStagingOnly) || errors.Is(err, acmeclient.ErrNotOffered) {
		first = time.Hour
		longest = 24 * time.Hour
	}
	if c.Status.Secret != "" {
		longest = min(longest, max(first, c.Status.NotAfter.Sub(now).Abs()/16))
	}
	delay := min(first<<min(doublings, 12), longest)
	if limit, ok := errors.AsType[*dnsprovider.RateLimitError](err); ok {
		return max(delay, limit.RetryAfter+time.Second) // the time of the attempt is rounded down
	}
	return delay
}

// defaultRenewTime returns a time at which a little more than a third of the lifetime is left.
func defaultRenewTime(leaf *x509.Certificate) time.Time {
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	end := leaf.NotAfter.Add(-lifetime / 3)
	return pick(leaf, end.Add(-lifetime/30), end)
}

// windowRenewTime returns a time in the CA's suggested window that leaves room for retries.
func windowRenewTime(leaf *x509.Certificate, start, end time.Time) time.Time {
	latest := leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 6)
	if t := pick(leaf, start, end); t.Before(latest) {
		return t
	}
	return latest
}

// pick returns a time between start and end. It depends only on the serial number, so renewals are
// spread out and every leader picks the same time.
func pick(leaf *x509.Certificate, start, end time.Time) time.Time {
	h := fnv.New32a()
	_, _ = h.Write(leaf.SerialNumber.Bytes()) // never fails
	return start.Add(end.Sub(start) / 1000 * time.Duration(h.Sum32()%1000))
}
