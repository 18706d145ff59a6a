/* Stands in for the modules of nsswitch.conf that crash a static program. Installing the real ones would change this machine's lookups. */
__attribute__((constructor)) static void crash(void) { __builtin_trap(); }
