package router

import (
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// Limits on clients. docs/reference/ingress.md lists those that a user can run into.
const (
	maxHeaderBytes = 64 << 10
	maxStreams     = 250 // per HTTP/2 connection
	// headerTimeout applies separately to the PROXY header, the TLS handshake and a request's header.
	headerTimeout = 15 * time.Second
	// clientTimeout is how long a client may make no progress with a request or response body.
	clientTimeout = time.Minute
	// idleTimeout is longer than the 60 s for which common load balancers keep an idle connection.
	idleTimeout = 90 * time.Second
	// A FIN within halfCloseWindow of the end of a request may be a half-close.
	halfCloseWindow = 500 * time.Millisecond
	// lingerTimeout is how long a response may stall after the client has stopped sending. It also
	// limits the time spent discarding the rest of an unused request body.
	lingerTimeout = 5 * time.Second
	// drainGrace is how long Drain leaves idle connections open for one more request.
	drainGrace = 3 * time.Second
)

// MaxConnections is the default limit on client connections.
const MaxConnections = 50_000

// Shedding of connections near the limit.
const (
	maxClientShare = 100
	// shedGrace is how long a proxy, or a client within its share, has to send a request.
	shedGrace = time.Second
	// shedBackoff is the delay after a scan that found too few connections to close.
	shedBackoff = 100 * time.Millisecond
)

// Limits on the requests that routestats.Route.RecentRequests counts.
const (
	recentRequests = 10
	recentWindow   = 2 * time.Minute
)

// Limits on backends.
const (
	defaultConnectTimeout = 5 * time.Second
	defaultBackendTimeout = time.Minute
	// backendIdleTimeout is well below 1 s, the shortest keep-alive timeout that most servers can be
	// given. The router must close idle connections first, because a POST fails if the backend
	// closes a connection between the request's arrival and reading it.
	backendIdleTimeout     = 500 * time.Millisecond
	maxIdlePerEndpoint     = 1024
	maxResponseHeaderBytes = 256 << 10
	// failureBackoff is how long other endpoints are preferred after a failure to connect.
	failureBackoff = 5 * time.Second
	// maxAttempts limits the number of endpoints that are tried for a request. maxDeliveries limits
	// the number of endpoints that may have received the request, so that a request that crashes a
	// Pod does not crash all of them.
	maxAttempts    = 8
	maxDeliveries  = 3
	maxReplayBytes = 64 << 10
)

// Limits on requests that wait for a Wakeable or Held backend.
const (
	wakeTimeout          = route.HoldTimeout
	maxWaitingPerBackend = 1000
	maxWaiting           = 10_000
	// listenTimeout is how long a woken Pod without a readiness probe may take to open its port.
	listenTimeout = time.Minute
	// maxResuming held requests continue at a time. Each delays the next for at most resumeTurn.
	maxResuming = 16
	resumeTurn  = 500 * time.Millisecond
)

// streamAfter is how long a gRPC call, or a response of unknown length, takes to count as a stream.
const streamAfter = time.Second

// Limits on the copies of requests that mirrors receive.
const (
	maxMirroring  = 500 // copies in progress
	mirrorTimeout = 10 * time.Second
)

// Limits on forward authentication.
const (
	forwardAuthTimeout = 10 * time.Second
	authBodyTimeout    = 100 * time.Millisecond
)

// Limits on basic authentication.
const (
	maxPasswordBytes = 256
	maxAuthQueue     = 64 // per Secret
	authTimeout      = 10 * time.Second
)
