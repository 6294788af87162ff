# The nodes that Prometheus scrapes.
- labels: { region: eu-west, role: core }
  targets: ["eu-west-core-1:9400", "eu-west-core-2:9400"]
- labels: { region: eu-west, role: edge }
  targets: ["eu-west-edge:9400"]
- labels: { region: eu-west, role: worker }
  targets: ["eu-west-worker:9400"]
- labels: { region: us-east, role: core }
  targets: ["us-east-core-1:9400", "us-east-core-2:9400"]
- labels: { region: us-east, role: edge }
  targets: ["us-east-edge:9400"]
- labels: { region: us-east, role: worker }
  targets: ["us-east-worker:9400"]
- labels: { region: ap-south, role: core }
  targets: ["ap-south-core-1:9400", "ap-south-core-2:9400"]
- labels: { region: ap-south, role: edge }
  targets: ["ap-south-edge:9400"]
- labels: { region: ap-south, role: worker }
  targets: ["ap-south-worker:9400"]
