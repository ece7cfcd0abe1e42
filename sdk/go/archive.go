package zms

/*
// A released module has libzms.a beside this file. In a checkout, build-archive prints its directory.
#cgo LDFLAGS: -L${SRCDIR} -lzms -lm -ldl -lpthread
#include "zms.h"
*/
import "C"

import "fmt"

const version = "0.2.0"

// The C interface changes between versions, so no call into another version's archive is safe.
func init() {
	if archive := string(borrow(C.zms_version())); archive != version {
		panic(fmt.Sprintf("zms: the module has version %s, but libzms.a has %s; "+
			"unset CGO_LDFLAGS, or run build-archive again", version, archive))
	}
}
