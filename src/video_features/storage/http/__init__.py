"""Proxies, TLS certificates and retries, shared by remote videos, weight downloads, Hub uploads and model servers."""
