// The names of what a link has copied, as in registry/support/names/remote_names.py: shop@west is the service shop of the west.

export const isRemote = (name) => name.includes("@");
export const plainName = (name) => name.split("@")[0];
export const datacenterOf = (name) => name.split("@")[1] ?? "";
export const remoteName = (name, datacenter) => `${plainName(name)}@${datacenter}`;

// True for an instance of another datacenter in the list of one of our services, which is then failed over.
export const isStandIn = (instance) => Boolean(instance.datacenter) && !isRemote(instance.service_name);

// The service that a stand-in really belongs to, or that of any other instance.
export const homeOf = ({ service_name: name, datacenter }) => (datacenter ? remoteName(name, datacenter) : name);
