"""Parts of the product on real sockets, in the same folders as the product."""
