package fileedit

import (
	"errors"
	"testing"
)

func TestDatabaseIsNotSeparatedFromItsLog(t *testing.T) {
	const before, after = sqliteHeader + "1", sqliteHeader + "2"
	for name, tt := range map[string]struct {
		from, to, byService files
		conflict            bool
	}{
		"open in the volume":  {files{"db": before}, files{"db": after}, files{"db-wal": "orders"}, true},
		"interrupted":         {files{"db": before}, files{"db": after}, files{"db-journal": "pages"}, true},
		"open locally":        {files{"db": before}, files{"db": before, "db-wal": "stale"}, files{"db": after}, true},
		"closed":              {files{"db": before}, files{"db": after}, files{"db-journal": ""}, false},
		"another file":        {files{"db": before, "ini": "1"}, files{"db": before, "ini": "2"}, files{"db-wal": "orders"}, false},
		"only a similar name": {files{"rotate": "1", "rotate-journal": "1"}, files{"rotate": "2", "rotate-journal": "2"}, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEdit(t, tt.from, tt.to)
			tt.byService.writeTo(t, e.Dir)
			unchanged := readFiles(t, e.Dir)

			_, err := e.Write(t.Context())
			if !tt.conflict {
				check(t, err)
				return
			}
			if _, ok := errors.AsType[*ConflictError](err); !ok {
				t.Errorf("got %v, want a conflict", err)
			}
			wantFiles(t, e.Dir, unchanged)
		})
	}
}
