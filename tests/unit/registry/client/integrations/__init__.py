"""Tests of `registry/client/integrations/`."""
