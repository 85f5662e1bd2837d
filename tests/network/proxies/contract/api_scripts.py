"""Sequences of API requests to which Toxiproxy and the embedded backend must respond identically.

Each paragraph is a script that starts with no proxies. Each line has the expected status, and then the
request. `NEW` expands to the fields of a proxy on any free port, `$p` to the listen address of the proxy `p`,
and `$api` to the address of the API. The comments name the corresponding tests of Toxiproxy.
"""

NEW = '"listen": "127.0.0.1:0", "upstream": "127.0.0.1:9"'

PROXIES = """
# A created proxy looks the same on every route. TestIndexWithNoProxies TestCreateAndGetProxy
# TestCreateProxyWithSave
200 GET /proxies
201 POST /proxies {"name": "p", NEW}
200 GET /proxies/p

# An address is resolved only when the proxy starts listening.
201 POST /proxies {"name": "p", "upstream": "u", "listen": "localhost:0"}
201 POST /proxies {"name": "q", "upstream": "u", "listen": "localhost:0", "enabled": false}
200 PATCH /proxies/q {"enabled": true}

# A large response is chunked. TestListingProxies
201 POST /populate MANY

# A proxy needs a name and an upstream, which may be any string. TestCreateProxyBlankName
# TestCreateProxyBlankUpstream
400 POST /proxies {"upstream": "127.0.0.1:9"}
400 POST /proxies {"name": "", NEW}
400 POST /proxies {"name": null, NEW}
400 POST /proxies {"name": "p"}
400 POST /proxies {}
201 POST /proxies {"name": "p", "listen": "127.0.0.1:0", "upstream": "no port at all"}

# Names and ports must be unique. TestCreateProxyNameConflict TestCreateProxyPortConflict
# TestStartTwoProxiesOnSameAddress
201 POST /proxies {"name": "p", NEW}
409 POST /proxies {"name": "p", NEW}
500 POST /proxies {"name": "q", "upstream": "127.0.0.1:9", "listen": "$p"}
500 POST /proxies {"name": "q", "upstream": "127.0.0.1:9", "listen": "$api"}

# An invalid listen address gets a 500, but only once the proxy is enabled. TestCreateDisabledProxy
500 POST /proxies {"name": "p", "upstream": "127.0.0.1:9", "listen": "nonsense"}
500 POST /proxies {"name": "p", "upstream": "127.0.0.1:9", "listen": "/tmp/x.sock"}
500 POST /proxies {"name": "p", "upstream": "127.0.0.1:9", "listen": "127.0.0.1"}
500 POST /proxies {"name": "p", "upstream": "127.0.0.1:9", "listen": "127.0.0.1:99999"}
201 POST /proxies {"name": "p", "upstream": "127.0.0.1:9", "listen": "nonsense", "enabled": false}
500 PATCH /proxies/p {"enabled": true}

# PATCH and POST update a proxy, keep omitted fields, and cannot rename it.
201 POST /proxies {"name": "p", NEW}
200 PATCH /proxies/p {"upstream": "127.0.0.1:10"}
200 POST /proxies/p {"upstream": "127.0.0.1:11"}
200 PATCH /proxies/p {}
200 PATCH /proxies/p null
200 PATCH /proxies/p {"enabled": null, "listen": null}
200 PATCH /proxies/p {"listen": "$p", "upstream": "127.0.0.1:11"}
200 PATCH /proxies/p {"name": "other", "toxics": [{"type": "latency"}], "nonsense": 1}
200 PATCH /proxies/p {"upstream": ""}
400 PATCH /proxies/p

# Moving to a port in use leaves the proxy disabled at the new address. TestRestartFailedToStartProxy
201 POST /proxies {"name": "q", NEW}
201 POST /proxies {"name": "p", NEW}
500 PATCH /proxies/p {"listen": "$q"}
200 GET /proxies/p
500 PATCH /proxies/p {"enabled": true}
204 DELETE /proxies/q
200 PATCH /proxies/p {"enabled": true}

# An update with an invalid address changes no other field either.
201 POST /proxies {"name": "p", NEW}
500 PATCH /proxies/p {"listen": "nonsense", "enabled": false}

# A disabled proxy keeps its port. TestCreateDisabledProxyAndEnable
201 POST /proxies {"name": "p", NEW}
200 PATCH /proxies/p {"enabled": false}
200 PATCH /proxies/p {"enabled": true, "listen": "$p"}

# A missing proxy gets a 404 before the body is parsed. TestDeleteProxy
201 POST /proxies {"name": "p", NEW}
204 DELETE /proxies/p
404 DELETE /proxies/p
404 GET /proxies/p
404 PATCH /proxies/p garbage
404 POST /proxies/p garbage
404 GET /proxies/p/toxics
404 POST /proxies/p/toxics garbage
404 GET /proxies/p/toxics/t
404 PATCH /proxies/p/toxics/t garbage
404 POST /proxies/p/toxics/t garbage
404 DELETE /proxies/p/toxics/t

# Any name works unless it has a slash, and HTML characters are escaped.
201 POST /proxies {"name": "a b", NEW}
200 GET /proxies/a%20b
201 POST /proxies {"name": "é", NEW}
200 GET /proxies/%C3%A9
201 POST /proxies {"name": "<&>", NEW}
200 GET /proxies/%3C%26%3E
404 GET /proxies/a%2Fb
"""

TOXICS = """
# An added toxic looks the same on every route. TestAddToxic TestAddNoop
201 POST /proxies {"name": "p", NEW}
200 GET /proxies/p/toxics
200 POST /proxies/p/toxics {"name": "t", "type": "latency", "stream": "upstream",
    "attributes": {"latency": 9}}
200 POST /proxies/p/toxics {"name": "n", "type": "noop"}
200 GET /proxies/p/toxics
200 GET /proxies/p/toxics/t
200 GET /proxies/p

# Every type lists its attributes in order, with 0 as the default. packet_loss is new in 2.13.
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "latency"}
200 POST /proxies/p/toxics {"type": "bandwidth"}
200 POST /proxies/p/toxics {"type": "slow_close"}
200 POST /proxies/p/toxics {"type": "timeout"}
200 POST /proxies/p/toxics {"type": "reset_peer"}
200 POST /proxies/p/toxics {"type": "limit_data"}
200 POST /proxies/p/toxics {"type": "slicer", "attributes": {"delay": 1, "size_variation": 2,
    "average_size": 3}}
400 POST /proxies/p/toxics {"type": "packet_loss"}
400 POST /proxies/p/toxics {"type": "Latency"}
400 POST /proxies/p/toxics {"type": null}
400 POST /proxies/p/toxics {}

# A toxic defaults to downstream, a toxicity of 1, and a name made of type and stream.
# TestAddConflictingToxicsMultistreamDefaults
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "latency"}
200 POST /proxies/p/toxics {"type": "latency", "stream": "upstream", "name": ""}
409 POST /proxies/p/toxics {"type": "latency"}
200 POST /proxies/p/toxics {"type": "noop", "stream": "UpStream"}
200 POST /proxies/p/toxics {"type": "noop", "stream": null, "toxicity": null}

# Toxics are listed upstream first, then by age. TestAddMultipleToxics TestListingToxics
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "noop", "name": "d1"}
200 POST /proxies/p/toxics {"type": "noop", "name": "u1", "stream": "upstream"}
200 POST /proxies/p/toxics {"type": "noop", "name": "d2"}
200 POST /proxies/p/toxics {"type": "noop", "name": "u2", "stream": "upstream"}
200 GET /proxies/p/toxics

# A toxic's name is unique per proxy, across both streams. TestAddConflictingToxic
# TestAddConflictingToxicsMultistream
201 POST /proxies {"name": "p", NEW}
201 POST /proxies {"name": "q", NEW}
200 POST /proxies/p/toxics {"type": "noop", "name": "t", "stream": "upstream"}
409 POST /proxies/p/toxics {"type": "latency", "name": "t"}
200 POST /proxies/q/toxics {"type": "noop", "name": "t"}

# Errors are checked in the order stream, type, duplicate name, attributes. TestInvalidStream
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "noop", "name": "t"}
400 POST /proxies/p/toxics {"type": "none", "stream": "sideways"}
400 POST /proxies/p/toxics {"type": "none", "stream": ""}
409 POST /proxies/p/toxics {"type": "latency", "name": "t", "attributes": {"latency": "x"}}
400 POST /proxies/p/toxics {"type": "latency", "name": "u", "attributes": {"latency": "x"}}

# Toxicity may be any float32. TestAddToxicWithToxicity
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "noop", "name": "a", "toxicity": 0}
200 POST /proxies/p/toxics {"type": "noop", "name": "b", "toxicity": 0.2}
200 POST /proxies/p/toxics {"type": "noop", "name": "c", "toxicity": -1}
200 POST /proxies/p/toxics {"type": "noop", "name": "d", "toxicity": 1e21}
400 POST /proxies/p/toxics {"type": "noop", "name": "e", "toxicity": 1e39}
400 POST /proxies/p/toxics {"type": "noop", "name": "e", "toxicity": "1"}

# An update merges attributes, and cannot change name, type or stream. TestUpdateToxics
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "latency", "name": "t", "attributes": {"latency": 5, "jitter": 6}}
200 PATCH /proxies/p/toxics/t {"attributes": {"latency": 7}}
200 POST /proxies/p/toxics/t {"attributes": {"jitter": 8}, "toxicity": 0.5}
200 PATCH /proxies/p/toxics/t {}
200 PATCH /proxies/p/toxics/t null
200 PATCH /proxies/p/toxics/t {"attributes": null, "toxicity": null}
200 PATCH /proxies/p/toxics/t {"attributes": {"latency": null}}
200 PATCH /proxies/p/toxics/t {"name": "other", "type": "noop", "stream": "upstream"}
400 PATCH /proxies/p/toxics/t
404 PATCH /proxies/p/toxics/none

# Removing a toxic frees its name. TestRemoveToxic
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "noop", "name": "t"}
204 DELETE /proxies/p/toxics/t
404 GET /proxies/p/toxics/t
404 DELETE /proxies/p/toxics/t
200 POST /proxies/p/toxics {"type": "latency", "name": "t"}

# Toxics survive disabling and moving a proxy but not deleting it, and are ignored when it is created.
201 POST /proxies {"name": "p", NEW, "toxics": [{"type": "latency", "name": "t"}]}
200 POST /proxies/p/toxics {"type": "latency", "name": "t"}
200 PATCH /proxies/p {"enabled": false}
200 POST /proxies/p/toxics {"type": "noop"}
200 PATCH /proxies/p {"enabled": true, "upstream": "127.0.0.1:10", "listen": "127.0.0.1:0"}
204 DELETE /proxies/p
201 POST /proxies {"name": "p", NEW}
"""

POPULATING = """
# Populate creates proxies in order. TestPopulateProxy TestPopulateDefaultEnabled
# TestPopulateDisabledProxy
201 POST /populate [{"name": "b", NEW}, {"name": "a", NEW, "enabled": false}, {"name": "c", NEW,
    "enabled": null}]

# Populate accepts an empty list or null, and rejects other values.
201 POST /populate []
201 POST /populate null
400 POST /populate {}
400 POST /populate "x"
400 POST /populate [1]
400 POST /populate [
400 POST /populate

# Populate keeps an existing proxy with the same addresses. TestPopulateExistingProxy
# TestPopulateAddToxic TestProxyDiffers TestProxyUpdateWithHostname
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "latency"}
201 POST /populate [{"name": "p", "listen": "$p", "upstream": "127.0.0.1:9", "enabled": false},
    {"name": "q", NEW}]
201 POST /populate [{"name": "p", "listen": "$p", "upstream": "127.0.0.1:9"}]

# Populate replaces a proxy that differs and drops its toxics, and port 0 always differs.
201 POST /proxies {"name": "p", NEW}
200 POST /proxies/p/toxics {"type": "noop"}
201 POST /populate [{"name": "p", "listen": "$p", "upstream": "127.0.0.1:10"}]
200 POST /proxies/p/toxics {"type": "noop"}
201 POST /populate [{"name": "p", NEW}]

# If a name is listed twice, the last entry wins.
201 POST /populate [{"name": "p", NEW}, {"name": "p", NEW}]

# A missing field in any entry creates nothing, and the error names the entry. TestPopulateWithBadName
400 POST /populate [{"name": "p", NEW}, {"name": "", NEW}]
400 POST /populate [{"name": "p", NEW}, {"name": "q"}]
400 POST /populate [{"name": "p", NEW}, null]

# A port in use ends populate halfway, and stops a proxy that was to move there.
# TestPopulateProxyWithBadDataShouldReturnError
201 POST /proxies {"name": "taken", NEW}
500 POST /populate [{"name": "p", NEW}, {"name": "q", "listen": "$taken", "upstream": "u"}, {"name": "r",
    NEW}]
200 POST /proxies/p/toxics {"type": "noop"}
500 POST /populate [{"name": "p", "listen": "$taken", "upstream": "u"}]

# An invalid address ends populate too.
500 POST /populate [{"name": "p", "listen": "nonsense", "upstream": "u"}]
201 POST /proxies {"name": "p", NEW}
500 POST /populate [{"name": "p", "listen": "nonsense", "upstream": "u"}]

# Reset enables all proxies and removes all toxics, whatever its body is. TestResetState
201 POST /proxies {"name": "p", NEW}
201 POST /proxies {"name": "q", NEW, "enabled": false}
200 POST /proxies/p/toxics {"type": "noop"}
200 POST /proxies/q/toxics {"type": "latency", "stream": "upstream"}
204 POST /reset garbage

# A reset that cannot listen gets a 500, and leaves that proxy unchanged.
201 POST /proxies {"name": "taken", NEW}
201 POST /proxies {"name": "p", "listen": "$taken", "upstream": "u", "enabled": false}
200 POST /proxies/p/toxics {"type": "noop"}
500 POST /reset
"""

DECODING = r"""
# Keys are case-insensitive, the last duplicate wins, and unknown keys are ignored.
201 POST /proxies {"NAME": "p", "Upstream": "127.0.0.1:9", "LISTEN": "127.0.0.1:0"}
200 POST /proxies/p/toxics {"TYPE": "latency", "Name": "t", "ATTRIBUTES": {"LATENCY": 5, "Jitter": 6},
    "Toxicity": 0.5}
200 PATCH /proxies/p/toxics/t {"Attributes": {"JITTER": 7, "latenzy": 5}, "TOXICITY": 1}
201 POST /proxies {"name": "q", "unknown": [1, {"a": null}], "x": 1e999, NEW}
201 POST /proxies {"name": "r", "name": "s", NEW}

# Data after the first JSON value is ignored, and leading whitespace is allowed but a BOM is not.
201 POST /proxies {"name": "p", NEW}garbage
201 POST /proxies   { "name" :	"q" , NEW }{"name":
201 POST /proxies {"name": "r", "enabled": null, NEW}
400 POST /proxies null
400 POST /proxies ﻿{"name": "s", NEW}

# Invalid JSON is rejected, including the extensions that Python's decoder accepts.
400 POST /proxies
400 POST /proxies {
400 POST /proxies {"name": "p
400 POST /proxies nul
400 POST /proxies {'name': 'p'}
400 POST /proxies {"name": "p",}
400 POST /proxies {"name": "p" "upstream": "u"}
400 POST /proxies {"name": "p", "x": NaN, NEW}
400 POST /proxies {"name": "p", "x": Infinity, NEW}
400 POST /proxies {"name": "p", "x": 01, NEW}
400 POST /proxies {"name": "p", "x": +1, NEW}
400 POST /proxies {"name": "p", "x": .5, NEW}
400 POST /proxies {"name": "p", "x": 1., NEW}
400 POST /proxies {"name": "p", "enabled": True, NEW}
400 POST /proxies {"name": "\x41", NEW}
400 POST /proxies {"name": "p	", NEW}
400 POST /proxies name=p&upstream=u

# Values are not coerced to another type.
400 POST /proxies []
400 POST /proxies "x"
400 POST /proxies 1
400 POST /proxies {"name": 1, NEW}
400 POST /proxies {"name": "p", "enabled": "true", NEW}
400 POST /proxies {"name": "p", "enabled": 1, NEW}
201 POST /proxies {"name": "p", NEW}
400 POST /proxies/p/toxics {"type": "latency", "attributes": []}
400 POST /proxies/p/toxics {"type": "noop", "attributes": 5}
200 POST /proxies/p/toxics {"type": "latency", "attributes": null}

# Integers must be written as integers, and fit in 64 bits.
201 POST /proxies {"name": "p", NEW}
400 POST /proxies/p/toxics {"type": "latency", "name": "t", "attributes": {"latency": 100.0}}
400 POST /proxies/p/toxics {"type": "latency", "name": "t", "attributes": {"latency": 1e2}}
400 POST /proxies/p/toxics {"type": "latency", "name": "t", "attributes": {"latency": "100"}}
400 POST /proxies/p/toxics {"type": "latency", "name": "t", "attributes": {"latency": 9223372036854775808}}
200 POST /proxies/p/toxics {"type": "latency", "name": "t", "attributes": {"latency": 9223372036854775807}}
200 PATCH /proxies/p/toxics/t {"attributes": {"latency": -9223372036854775808, "jitter": -0}}

# An unpaired surrogate becomes U+FFFD, and a body may be long but not deeply nested.
201 POST /proxies {"name": "p\ud800", NEW}
201 POST /proxies {"name": "q", "x": LONG, NEW}
400 POST /proxies {"name": "r", "x": DEEP, NEW}
201 POST /proxies {"name": "\u00e9\ud83d\ude00", NEW}
"""

ROUTES = """
# Unknown paths get a plain-text 404, including those with a trailing slash and /metrics.
201 POST /proxies {"name": "p", NEW}
404 GET /
404 GET /metrics
404 GET /proxies/
404 GET /proxies/p/
404 GET /proxies/p/toxics/
404 GET /proxies/p/toxics/t/x

# Unsupported methods get an empty 405, including HEAD and OPTIONS.
201 POST /proxies {"name": "p", NEW}
405 PUT /proxies/p
405 DELETE /proxies
405 GET /populate
405 GET /reset
405 POST /version
405 HEAD /proxies
405 OPTIONS /proxies
405 PUT /proxies/p/toxics
405 PUT /proxies/p/toxics/t

# Paths are unescaped, queries are ignored, and paths that are not normalized are redirected.
201 POST /proxies {"name": "p", NEW}
200 GET /%70roxies/%70
200 PATCH /proxies/p?enabled=true {"enabled": false}
301 GET //proxies
301 GET /proxies/./p
301 GET /x/../version
"""
