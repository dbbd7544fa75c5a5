// Package dnsprovider reads and changes the records of one DNS zone at the service that hosts it.
package dnsprovider

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A Provider gives access to one zone. Names are absolute, lowercase and ASCII (international names
// as Punycode), without a trailing dot. A Provider is safe for concurrent use, and does not retry.
type Provider interface {
	// Get returns the A, AAAA, CNAME and TXT records that are stored under exactly this name. It
	// does not expand wildcards or follow aliases. The sets are sorted by type, and none is empty.
	// It returns a *DelegatedError if resolvers look for the name in another zone.
	Get(ctx context.Context, name string) ([]RecordSet, error)
	// Update applies a change, and returns when the provider has completed it. It adds values
	// before it removes any, so an interrupted call never leaves the set empty. Adding a value
	// that exists, or removing one that does not, is not an error. Adding a value to a name that
	// has a CNAME record is, unless the change replaces that record.
	Update(ctx context.Context, change Change) error
}

// A Type is the type of a record.
type Type string

// The types of records that a Provider returns.
const (
	A     Type = "A"
	AAAA  Type = "AAAA"
	CNAME Type = "CNAME"
	TXT   Type = "TXT"
)

// A RecordSet is all records of one name and type.
type RecordSet struct {
	Type Type
	TTL  time.Duration
	// Values are sorted. They are addresses in canonical form, names, or text without quotes.
	Values []string
}

// A Change adds values to one record set and removes others. The remaining values are kept.
type Change struct {
	Name        string
	Type        Type          // A, AAAA or TXT
	TTL         time.Duration // of the whole set; ignored if Add is empty
	Add, Remove []string
	// ReplaceAlias deletes the name's CNAME record before the values are added. Only RFC2136 does
	// both atomically.
	ReplaceAlias bool
}

// Errors that apply to the whole zone, and that a retry does not fix.
var (
	ErrUnauthorized = errors.New("the provider rejected the credentials")
	ErrNoZone       = errors.New("the provider does not have the zone")
)

// ErrRefused means that the provider accepts the credentials, but not a request for one name.
var ErrRefused = errors.New("the provider refuses the request")

// A DelegatedError means that a name belongs to a child zone. A provider may accept records for
// such a name, but resolvers never see them.
type DelegatedError struct {
	Zone string // the child zone
}

func (e *DelegatedError) Error() string { return "the name is delegated to zone " + e.Zone }

// A RateLimitError means that the provider rejects requests for some time.
type RateLimitError struct {
	RetryAfter time.Duration
}

func (e *RateLimitError) Error() string {
	return fmt.Sprintf("the provider's rate limit is exceeded; retry after %s", e.RetryAfter.Round(time.Second))
}
