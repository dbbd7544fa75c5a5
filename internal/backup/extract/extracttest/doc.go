// Package extracttest writes cluster backups of local directories, with the code that nodes use.
// Only tests import it.
package extracttest
