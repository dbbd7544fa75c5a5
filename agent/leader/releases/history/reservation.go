package history

import "time"

// reservationTimeout is how long a reservation lasts without a request of its client.
const reservationTimeout = 15 * time.Second

// A reservation gives one client the exclusive use of a project, while it prepares a release and while it
// watches that. Reservations are in memory. A release in progress keeps its reservation across a change of leader,
// because it is in the History.
type reservation struct {
	id, user string
	renewed  time.Time
	watching bool // the client has submitted its release
}

func (r reservation) valid() bool { return time.Since(r.renewed) < reservationTimeout }

func (c *Conflicts) reservationOf(namespace string) reservation {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reservations[namespace]
}

func (c *Conflicts) isReservedBy(namespace, id string) bool {
	current := c.reservationOf(namespace)
	return current.valid() && current.id == id
}

// HasSuccessor reports whether another client is preparing a release to replace the run with an ID. That
// run then begins no further step, because the client relies on what it has read.
func (c *Conflicts) HasSuccessor(namespace, id string) bool {
	current := c.reservationOf(namespace)
	return current.valid() && current.id != id && !current.watching
}

// MarkWatching records that a client has submitted its release.
func (c *Conflicts) MarkWatching(namespace, id string) {
	c.edit(namespace, id, func(r *reservation) { r.watching = true })
}

// EndReservation ends the reservation with an ID, if it is the current one.
func (c *Conflicts) EndReservation(namespace, id string) {
	c.edit(namespace, id, func(r *reservation) { r.renewed = time.Time{} })
}

func (c *Conflicts) edit(namespace, id string, edit func(*reservation)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if current, ok := c.reservations[namespace]; ok && current.id == id {
		edit(&current)
		c.reservations[namespace] = current
	}
}

// ReservationLeft returns how much longer the client of a release may stay silent.
func (c *Conflicts) ReservationLeft(namespace, id string) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	renewed := c.start
	if current := c.reservations[namespace]; current.id == id {
		renewed = current.renewed
	}
	return reservationTimeout - time.Since(renewed)
}
