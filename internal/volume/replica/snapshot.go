package replica

// Snapshot is what a machine knows of one volume.
type Snapshot struct {
	Machine string
	// Record may be of any age, also older than the one before.
	Record Record
	// Files are those of the volume on this machine. All else must be read after Record, and
	// a directory that cannot be read is not an empty one: a file that is not listed is
	// reported as missing.
	Files []File
	// Session is nil if none runs here.
	Session *Session
	// Avoid lists the copies that are not worth a new connection now: their machine is down,
	// or the last attempt failed or found it Full a moment ago. It paces retries; safety does not
	// depend on it.
	Avoid []CopyID
}

// File is a copy as its machine finds it.
type File struct {
	Copy CopyID
	// Stamp is empty if the copy is damaged, or is the remains of a Create.
	Stamp string
}

// Session is one life of the data path's writer. It outlives the daemon, but not its
// own crash: what was in its memory is then lost, and so is its epoch.
type Session struct {
	// ID is random.
	ID    string
	Phase Phase
	// Epoch is 0 until the first [Fence].
	Epoch Epoch
	Links []Link
}

// Phase is how far a session has come. It never goes back.
type Phase string

// The phases, in their order.
const (
	Starting Phase = "Starting" // it serves nothing yet
	Serving  Phase = "Serving"
	Closing  Phase = "Closing" // it takes no more I/O, and flushes the attached copies
	Closed   Phase = "Closed"  // they have all confirmed that
)

// Link is what a session has of one copy. The session may forget one that is dropped.
type Link struct {
	Copy  CopyID
	State LinkState
	// Attempt is the copy's, from the step that attached it.
	Attempt uint64
	// Tracked says that the session knows every block in which a dropped copy may differ,
	// also those that the copy had received but not flushed when it failed.
	Tracked bool
}

// LinkState is the state of a [Link].
type LinkState string

// The states of a link: the first three and Failed while a session starts, the last four afterwards.
const (
	Fencing LinkState = "Fencing" // the copy has not answered yet
	Fenced  LinkState = "Fenced"  // it has recorded the epoch, cut older connections and flushed, and can serve
	Full    LinkState = "Full"    // it is fenced, but has too little room for writes
	Copying LinkState = "Copying" // it catches up
	Equal   LinkState = "Equal"   // it is attached, and has every acknowledged write on its disk
	Failed  LinkState = "Failed"  // writes and flushes wait until it is dropped
	Dropped LinkState = "Dropped"
)

// findLink returns the zero value if there is none.
func (s *Session) findLink(id CopyID) Link {
	for _, l := range s.Links {
		if l.Copy == id {
			return l
		}
	}
	return Link{}
}

// Effects are what a machine does next. It takes the steps in their order, proposes the
// change, and decides again. Any of that may fail or be left out.
type Effects struct {
	Steps []Step
	// Change is applied to the snapshot's record, and stored by a compare-and-swap against it.
	Change Change
}

// Step is a call to the data path. All but Create, Delete and Start are for the snapshot's
// session, and must do nothing to another. If Serve fails the session ends.
type Step struct {
	Action Action
	// Copies has one copy, but all that are meant for Serve, and none for Start, Close and
	// Stop. Delete has only its ID and Stamp.
	Copies []Copy
	// Epoch is for Fence.
	Epoch Epoch
}

// Action is the kind of a [Step].
type Action string

// The actions.
const (
	Create      Action = "Create"      // make a file of zeros with a new stamp, unless one has a stamp
	Delete      Action = "Delete"      // delete the file
	Start       Action = "Start"       // begin a session with a new ID
	Fence       Action = "Fence"       // have the copy admit the epoch
	Serve       Action = "Serve"       // attach these copies, forget all other links, and take I/O
	Drop        Action = "Drop"        // go on without the copy, if the link is still of that attempt
	CopyChanged Action = "CopyChanged" // catch up by the tracked blocks; fails if they are no longer tracked
	CopyWhole   Action = "CopyWhole"   // catch up by all blocks
	Close       Action = "Close"       // begin to close, without waiting; refused while the device is mounted
	Stop        Action = "Stop"        // end the session at once; I/O that waits fails
)
