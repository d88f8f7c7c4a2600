# The Rust program of docs/guides/grpc.md.
install-slow-clients: $(CLIENTS)/tonic/.installed

$(CLIENTS)/tonic/.installed: $(wildcard $(PROGRAMS)/tonic/Cargo.*) docs/guides/grpc.md
	@$(call INSTALL_WITH,cargo); mkdir -p $(@D)/src && cp $(PROGRAMS)/tonic/Cargo.* $(@D) && \
	  sed -n '/^```rust$$/,/^```$$/p' docs/guides/grpc.md | grep -v '^```' > $(@D)/src/main.rs && \
	  (cd $(@D) && cargo build --locked --quiet --target-dir target && cp target/debug/caller .) && touch $@
