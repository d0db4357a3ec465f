"""The protocol without I/O: generators that yield the effects of `effects`, which a driver performs."""
