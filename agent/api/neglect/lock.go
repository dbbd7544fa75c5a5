package neglect

// A lock guards a cache while a request fills it. Waiting for a sync.Mutex would stop the clock of
// a simulation, and the request would never time out.
type lock chan struct{}

func newLock() lock { return make(lock, 1) }

func (l lock) Lock() { l <- struct{}{} }

func (l lock) Unlock() { <-l }
