package mirror

import (
	"io/fs"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/disk"
)

// A revert is often the cure for a full disk, so it may take the node's headroom. The disk then stays
// full until the user deletes the data that was set aside. A loan of some more headroom lets the Pods
// start, without dropping that data at their first write.
const (
	loanShare    = 8 // of Disk.Spare, as a divisor
	maxLoan      = 256 << 20
	loanDuration = 24 * time.Hour
)

// A Loan lets a copy grow while Disk.Spare is above Floor.
type Loan struct {
	Revert  string    `json:"revert"` // see revertID
	Amount  int64     `json:"amount"`
	Floor   int64     `json:"floor"`
	Expires time.Time `json:"expires"`
}

// revertID identifies a revert by its mark.
func revertID(mark []string) string { return strings.Join(mark, " ") }

// grantLoan gives next a loan from the present free space, and ends the state Full. The caller holds
// writing.
func (img *image) grantLoan(next *Meta, revert string) {
	spare, err := img.disk.Spare()
	if err != nil {
		return // the next write reveals a disk that has failed
	}

	amount := min(max(0, spare)/loanShare, maxLoan)
	next.Loan = Loan{Revert: revert, Amount: amount, Floor: spare - amount, Expires: time.Now().Add(loanDuration)}
	img.space.refused = change{}
	img.space.full.Store(false)
}

// lastRevert returns the ID of the revert that the copy has a loan for, or "".
func (img *image) lastRevert() string {
	if loan := img.meta.Load().Loan; time.Now().Before(loan.Expires) {
		return loan.Revert
	}
	return ""
}

// hasMissedRevert reports whether a mirror is due a loan. It may be full of data that the primary no
// longer has, and its resync needs room to move that data to a snapshot.
func (img *image) hasMissedRevert(hello Hello) bool {
	return hello.Reverted != "" && hello.Reverted != img.lastRevert()
}

// borrowForResync grants a loan if hasMissedRevert is true.
func (img *image) borrowForResync(hello Hello) error {
	img.writing.Lock()
	defer img.writing.Unlock()

	if !img.hasMissedRevert(hello) {
		return nil
	}
	return img.saveMeta(func(next *Meta) { img.grantLoan(next, hello.Reverted) })
}

// mayBorrow reports whether the copy may take n more bytes of the node's headroom.
func (img *image) mayBorrow(n int64) bool {
	marked := img.isReverting()
	if !marked && img.lastRevert() == "" {
		return false
	}

	floor := img.meta.Load().Loan.Floor
	if marked {
		floor = min(floor, 0) // on a disk without spare room, a revert still reuses what it frees
	} else {
		floor = max(floor, 0)
	}

	spare, err := img.disk.Spare()
	return err == nil && spare-n >= floor
}

// borrowUnits is like allocateUnits, but takes the node's headroom if mayBorrow allows that.
func (img *image) borrowUnits(start, end int64) error {
	n := unitEnd(end) - unitStart(start)
	if !img.mayBorrow(n) {
		return errHeadroom
	}

	img.space.credit = n
	return img.allocateUnits(start, end)
}

func (d Dir) Spare() (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(string(d), &st); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: string(d), Err: err}
	}

	used, total := disk.InUse(&st)
	return int64(total-used) - headroom.Floor(int64(total)), nil
}

// Allocate only raises the limit. The write itself finds out whether the disk has the space.
func (f *limitedFile) Allocate(off, n int64) error {
	f.limit.Store(max(f.limit.Load(), off+n))
	return nil
}
