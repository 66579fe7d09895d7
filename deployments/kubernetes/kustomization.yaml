# kubectl apply -k deployments/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tracing
resources: [zerostate.yaml]
images:
  # The image built from deployments/Dockerfile and pushed to your registry.
  - name: zerostate
    newTag: 0.9.0
