package podapi

import (
	"math"
	"net/url"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// timestampLayout is RFC 3339 with a fixed number of digits, as the kubelet prints it.
const timestampLayout = "2006-01-02T15:04:05.000000000Z07:00"

// logOptions are the parameters of a request for a log.
type logOptions struct {
	container                    string
	follow, previous, timestamps bool
	since                        time.Time // zero for the whole log
	tail                         int64     // lines; -1 for all
	limit                        int64     // bytes; -1 for all
}

func parseLogOptions(query url.Values, pod string, now time.Time) (logOptions, error) {
	opts := logOptions{follow: isSet(query, "follow"), previous: isSet(query, "previous"), timestamps: isSet(query, "timestamps")}
	var malformed error
	var invalid field.ErrorList
	number := func(name string, least int64, rule string) int64 {
		if !query.Has(name) {
			return -1
		}
		n, err := strconv.ParseInt(query.Get(name), 10, 64)
		if err != nil {
			malformed = badRequest("%s must be an integer, not %q", name, query.Get(name))
		} else if n < least {
			invalid = append(invalid, field.Invalid(field.NewPath(name), n, rule))
		}
		return n
	}
	opts.tail = number("tailLines", 0, "must be greater than or equal to 0")
	opts.limit = number("limitBytes", 1, "must be greater than 0")
	if seconds := number("sinceSeconds", 1, "must be greater than 0"); seconds > 0 {
		opts.since = now.Add(-time.Duration(min(seconds, math.MaxInt32)) * time.Second)
	}
	if text := query.Get("sinceTime"); text != "" {
		var err error
		if opts.since, err = time.Parse(time.RFC3339, text); err != nil {
			malformed = badRequest("sinceTime must be an RFC 3339 time, not %q", text)
		}
		if query.Has("sinceSeconds") {
			invalid = append(invalid, field.Forbidden(field.NewPath(""), "at most one of `sinceTime` or `sinceSeconds` may be specified"))
		}
	}
	if malformed == nil && len(invalid) > 0 {
		return opts, apierrors.NewInvalid(schema.GroupKind{Kind: "PodLogOptions"}, pod, invalid)
	}
	return opts, malformed
}

// A logFormat turns the log messages of a node into text.
type logFormat struct {
	logOptions
	written int64
	midLine bool
}

func (f *logFormat) full() bool { return f.written == f.limit }

func (f *logFormat) appendText(text []byte, msg *skeinv1.LogsResponse) []byte {
	if batch := msg.GetBatch(); len(batch) > 0 {
		for _, line := range batch {
			text = f.appendText(text, line)
		}
		return text
	}
	at := time.Unix(0, msg.GetTimeUnixNano())
	start := len(text)
	if msg.GetNotice() != "" || at.Before(f.since) {
		return text
	}
	if f.timestamps && !f.midLine {
		text = append(at.UTC().AppendFormat(text, timestampLayout), ' ')
	}
	text = append(text, msg.GetLine()...)
	f.midLine = msg.GetPartial()
	if !f.midLine {
		text = append(text, '\n')
	}
	n := int64(len(text) - start)
	if f.limit >= 0 {
		n = min(n, f.limit-f.written)
	}
	f.written += n
	return text[:start+int(n)]
}
