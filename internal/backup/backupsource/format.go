package backupsource

// PacksFormat is the first stored format of a cluster in which volume backups are stored in packs.
// Release 0.7.0 can neither list nor restore those.
const PacksFormat = 17
