package rulefile
