package volume

import "time"

// paceInterval is how long a conversion may write before it starts a sync. A flush of another volume
// on the same disk may have to wait for everything that the conversion has not synced.
const paceInterval = 50 * time.Millisecond

// A pacer limits a writer to two intervals of data that has not reached the disk. The writer continues
// during a sync, so a disk that keeps up does not slow it down. A pacer is not safe for concurrent use.
type pacer struct {
	sync    func() error
	started time.Time  // of the last sync, or of the pacer
	running chan error // receives the result of the last sync; nil once it is awaited
	err     error
}

func newPacer(sync func() error) *pacer { return &pacer{sync: sync, started: time.Now()} }

// pace is called between writes. Once in each interval, it waits for the last sync and starts the next.
func (p *pacer) pace() {
	if time.Since(p.started) < paceInterval || p.wait() != nil {
		return
	}

	running := make(chan error, 1)
	p.running = running
	p.started = time.Now()
	go func() { running <- p.sync() }()
}

// wait waits for the last sync, and returns the first error. The kernel reports a failed write only
// once, so a later sync would succeed.
func (p *pacer) wait() error {
	if p.running != nil {
		p.err = <-p.running
		p.running = nil
	}

	return p.err
}
