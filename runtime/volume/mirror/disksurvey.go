package mirror

import "time"

// maxSurveyAge is how long the copies of a Pool share a diskSurvey.
const maxSurveyAge = 50 * time.Millisecond

// A diskSurvey has the figures that the capacities of all copies in a Pool depend on. Its cost grows
// with their number, so they must not each take one every second. It is never modified.
type diskSurvey struct {
	time time.Time
	size int64 // see Disk.Size
	free int64 // see Disk.Free
	err  error // of Disk.Free

	// droppable has the bytes that each image would give up for the growth of another, unless that is 0.
	droppable      map[*image]int64
	totalDroppable int64
}

// droppableBeside returns the bytes that the other images would give up for the growth of one.
func (s *diskSurvey) droppableBeside(img *image) int64 { return s.totalDroppable - s.droppable[img] }

// newSurvey measures the pool through the Disk of one of its copies.
func (p *Pool) newSurvey(disk Disk) *diskSurvey {
	s := &diskSurvey{time: time.Now(), size: disk.Size(), droppable: map[*image]int64{}}
	for _, img := range p.members() {
		if n := bytesOf(img.dropsFor(nil)); n > 0 {
			s.droppable[img] = n
			s.totalDroppable += n
		}
	}

	s.free, s.err = disk.Free()
	return s
}

// recentSurvey is like newSurvey, but may return the survey of another copy.
func (p *Pool) recentSurvey(disk Disk) *diskSurvey {
	p.surveying.Lock()
	defer p.surveying.Unlock()

	// An error may concern only the directory of that copy.
	if p.survey == nil || p.survey.err != nil || time.Since(p.survey.time) >= maxSurveyAge {
		p.survey = p.newSurvey(disk)
	}
	return p.survey
}
