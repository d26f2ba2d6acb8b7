"""The commands of S3. A namespace is one bucket, and `B0` stands for its name.

A command is the name of an action, followed by the JSON that `aws s3api --cli-input-json` takes, without the
bucket.

`"Body":"ab*5"` is the five bytes `ababa`. `"VersionId":"@0"` is the key's newest version, `"UploadId":"@0"`
its first unfinished upload, and `@1` the next one. `"IfMatch":"@"` is the object's present ETag.
`CompleteMultipartUpload` uses the `"Parts"` that it names, or else all. `ADMIN POST heal/B0` goes to
`/minio/admin/v3/` of MinIO, and `MASTER /vol/grow` to the master of SeaweedFS.

A dump has the objects with their headers, tags and versions, the unfinished uploads and the bucket's
configurations. It asserts that reads and all kinds of listing agree. S3 has no request that reads a single
replica, so dumps are only compared across events. A server that ignores an unknown parameter may take
`DeleteBucketTagging` for `DeleteBucket`, which is no finding.
"""

from stormcellar.systems import Templates

FOLDER_MARKER = "d3/"
KEYS = ("k1", "k2", "d1/k3", "d1/d2/k4", "k5 +%&=ä", FOLDER_MARKER)
"""No key is also a folder of another one, because a server that keeps objects as files cannot have both."""
UPLOADED_KEYS = ("k1", "d1/k3")
LEAST_PART = 5 * 2**20
"""The size in bytes that each part of an upload must have, except for the last one."""

COMMANDS = """
PutObject {"Key":"<key>","Body":"<body>"<header?><header?>}
PutObject {"Key":"<any_key>","Body":"<body>"<header?><header?>}
PutObject {"Key":"<key>","Body":"<body>",<"IfNoneMatch":"*"|"IfMatch":"<etag>">}
PutObject {"Key":"<key>","Body":"<body>","ChecksumAlgorithm":"<CRC32|SHA1|SHA256>"}
PutObject {"Key":"<key>","Body":"<body>","ContentMD5":"1B2M2Y8AsgTpgAmY7PhCfg=="}
PutObject {"ObjectLockMode":"<mode>","ObjectLockRetainUntilDate":"<date>","Key":"<key>","Body":"<body>"}
PutObject {"ServerSideEncryption":"AES256","Key":"<key>","Body":"<body>"}
CopyObject {"Key":"<any_key>","CopySource":<source><,"CopySourceIfMatch":"<etag>"|||>}
CopyObject {"Key":"<key>","CopySource":<source>,"<Metadata|Tagging>Directive":"REPLACE"<header>}
DeleteObject {"Key":"<any_key>"<,"IfMatch":"<etag>"|||>}
DeleteObject {"Key":"<key>"<version><,"BypassGovernanceRetention":true|>}
DeleteObjects {"Delete":{"Objects":[{"Key":"<key>"<version?>},{"Key":"<key>"<version?>}]}}
PutObjectTagging {"Key":"<key>"<version?>,"Tagging":<tags>}
DeleteObjectTagging {"Key":"<key>"<version?>}
PutObjectAcl {"Key":"<key>"<version?>,"ACL":"<private|bucket-owner-full-control>"}
PutObjectRetention {"Key":"<key>"<version?>,"Retention":<retention><,"BypassGovernanceRetention":true|>}
PutObjectLegalHold {"Key":"<key>"<version?>,"LegalHold":{"Status":"<ON|OFF>"}}

CreateMultipartUpload {<uploaded><header?><,"ChecksumAlgorithm":"CRC32"|||>}
UploadPart {<upload>,"PartNumber":<part>,"Body":"<body>"}
UploadPart {<upload>,"PartNumber":<2|10000>,"Body":"<body>"}
UploadPartCopy {<upload>,"PartNumber":<part>,"CopySource":<source><,"CopySourceRange":"bytes=<range>"|>}
CompleteMultipartUpload {<upload><,"IfNoneMatch":"*"|,"IfMatch":"<etag>"||||>}
CompleteMultipartUpload {<upload>,"Parts":[<1|2|1,2|1,2|2,1|1,1|1,10000>]}
AbortMultipartUpload {<upload>}

GetObject {"Key":"<key>"<version?><,"Range":"bytes=<range>"|,"PartNumber":<part>|,"IfNoneMatch":"<etag>">}
HeadObject {"Key":"<key>"<version?><,"PartNumber":<part>|,"IfModifiedSince":"<date>"|>}
GetObjectAttributes {"Key":"<key>"<version?>,"ObjectAttributes":["ObjectParts","Checksum","ObjectSize"]}
ListObjectsV2 {"MaxKeys":<0|1|1000><filter?><filter?><,"StartAfter":"<key>"|>}
ListObjectVersions {"MaxKeys":<0|1|1000><filter?><filter?><,"KeyMarker":"<key>"|>}
ListMultipartUploads {"MaxUploads":<0|1|1000><filter?>}
<HeadBucket|GetBucketLocation|GetBucketPolicyStatus> {}

PutBucketVersioning {"VersioningConfiguration":{"Status":"<Enabled|Suspended>"}}
PutObjectLockConfiguration {"ObjectLockConfiguration":{"ObjectLockEnabled":"Enabled"<default_retention?>}}
PutBucketTagging {"Tagging":<tags>}
PutBucketPolicy {"Policy":{"Version":"2012-10-17","Statement":[<statement><,<statement>|>]}}
PutBucketLifecycleConfiguration {"LifecycleConfiguration":{"Rules":[<rules>]}}
PutBucketCors {"CORSConfiguration":{"CORSRules":[{"AllowedMethods":["<GET|PUT>"],"AllowedOrigins":["*"]}]}}
PutBucketEncryption {"ServerSideEncryptionConfiguration":{"Rules":[<encryption>]}}
PutBucketAcl {"ACL":"private"}
PutBucketOwnershipControls {"OwnershipControls":{"Rules":[{"ObjectOwnership":"<ownership>"}]}}
PutPublicAccessBlock {"PublicAccessBlockConfiguration":{"BlockPublicAcls":<true|false>}}
Delete<BucketTagging|BucketPolicy|BucketLifecycle|BucketCors|BucketEncryption|PublicAccessBlock> {}
<DeleteBucket {}|CreateBucket <bucket>|CreateBucket <bucket>>
"""
CONTENDED = """
<DeleteBucket {}|CreateBucket <bucket>|CreateBucket <bucket>>
PutBucketVersioning {"VersioningConfiguration":{"Status":"<Enabled|Suspended>"}}
<PutObject {"Key":"k1","Body":"v1"}|DeleteObject {"Key":"k1"}>
"""


def script_with(operator_commands: str = "") -> Templates:
    """The script of S3, with further lines for the commands that only one server has."""
    return Templates(
        COMMANDS + operator_commands,
        opening=f"""
        CreateBucket <bucket>
        <PutBucketVersioning {{"VersioningConfiguration":{{"Status":"Enabled"}}}}|>
        PutObject {{"Key":"k1","Body":"<body>"<header?>}}
        <CreateMultipartUpload {{"Key":"k1"<header?>}}|CreateMultipartUpload {{"Key":"k1"}}|>
        UploadPart {{"Key":"k1","UploadId":"@0","PartNumber":1,"Body":"<v1|v2|v3|xyz*{LEAST_PART}>"}}
        """,
        length=16,
        key=[*(key for key in KEYS if key != FOLDER_MARKER), "k1", "k1", "k1", "k1", "k2"],
        any_key=["<key>"] * 10 + [FOLDER_MARKER],
        body="v1 v2 v3 v4 x*0 x*0 ab*1000 abc*140000 abcde*1100000",
        bucket=["{}", "{}", '{"ObjectLockEnabledForBucket":true}'],
        header=[
            ',"Metadata":{<"m1":"v1"|"m1":"v2","M2":"two words"|"m3":""|>}',
            ',"Tagging":"<t1=v1|t1=v2&t2=|t3=a%20b%2Bc>"',
            ',"ContentType":"<text/plain|application/json; charset=utf-8>"',
            ',"CacheControl":"max-age=1","ContentDisposition":"inline","ContentLanguage":"de"',
            ',<"ContentEncoding":"identity"|"StorageClass":"REDUCED_REDUNDANCY">',
            ',"ObjectLockLegalHoldStatus":"<ON|OFF>"',
        ],
        version=[',"VersionId":"<@0|@0|@1|@1|@2|null>"'],
        etag=["@", "@", "0123456789abcdef0123456789abcdef"],
        source=['{"Key":"<key>"<version?>}'],
        tags=['{"TagSet":[<<tag>|<tag>|<tag>,{"Key":"t3","Value":"a b+c"}|>]}'],
        tag=['{"Key":"<t1|t2>","Value":"<v1|v2|>"}'],
        mode="GOVERNANCE GOVERNANCE COMPLIANCE",
        date="2100-01-01T00:00:00Z 2101-02-03T04:05:06Z",
        retention=['{"Mode":"<mode>","RetainUntilDate":"<date>"}'] * 3 + ["{}"],
        default_retention=[',"Rule":{"DefaultRetention":{"Mode":"<mode>",<"Days":3650|"Years":10>}}'],
        uploaded=[f'"Key":"{key}"' for key in (*UPLOADED_KEYS, *["k1"] * 5)],
        upload=['<uploaded>,"UploadId":"<@0|@0|@0|@0|@0|@1>"'],
        part="1 1 2 3",
        range="0-0 0-1 1-999 1-9999999",
        filter=[',"Prefix":"<k|d1|d1/|d3/>"', ',"Delimiter":"</|/|k>"', ',"EncodingType":"url"'],
        statement=[
            '{"Effect":"Allow","Principal":"*","Resource":"arn:aws:s3:::B0/<<p1|p2>/|>*",'
            '"Action":["s3:GetObject"<,"s3:GetObjectTagging"|>]}'
        ],
        rules=['{"ID":"r1",<rule>}<,{"ID":"r2",<rule>}|>'],
        rule=['"Status":"<Enabled|Disabled>","Filter":{"Prefix":"<d1/|k|>"},<expiry>'],
        expiry=[
            '"Expiration":{<"Days":3650|"Date":"2100-01-01T00:00:00Z">}',
            '"NoncurrentVersionExpiration":{"NoncurrentDays":3650}',
            '"AbortIncompleteMultipartUpload":{"DaysAfterInitiation":3650}',
        ],
        encryption=['{"ApplyServerSideEncryptionByDefault":{"SSEAlgorithm":"AES256"}}'],
        ownership="BucketOwnerPreferred ObjectWriter",
    ).with_contention(CONTENDED)


script = script_with()

minio_script = script_with(
    """
    ADMIN POST heal/B0 {"recursive":true,"scanMode":<1|2>,"remove":<true|false>}
    ADMIN PUT set-bucket-quota?bucket=B0 {"quota":<0|1000|1000000000>,"quotatype":"hard"}
    ADMIN GET <info|storageinfo|datausageinfo|top/locks|export-bucket-metadata?bucket=B0>
    """
)

seaweedfs_script = script_with(
    """
    MASTER /vol/grow?collection=B0&count=1
    MASTER </cluster/status|/dir/status|/vol/status>
    """
)
