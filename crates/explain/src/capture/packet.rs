//! Parses link-layer, IPv4, IPv6 and TCP headers, and unwraps tunnels.

use core::net::{IpAddr, SocketAddr};

use etherparse::err::ip::LaxHeaderSliceError;
use etherparse::{
    EtherType, Ethernet2Slice, IpNumber, Ipv6Header, LaxIpSlice, SingleVlanSlice, TcpHeader,
    TcpHeaderSlice, UdpHeader, UdpHeaderSlice,
};

use super::Time;
use super::file::Packet;

/// The standard port of VXLAN, and the default of Linux, which Flannel and Cilium use.
const VXLAN_PORTS: [u16; 2] = [4789, 8472];
const GENEVE_PORT: u16 = 6081;
/// The maximum number of nested tunnels. A mirror of an overlay network has two.
const MAX_TUNNELS: u8 = 4;

/// The result of parsing a packet's headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parsed<'a> {
    Tcp(Segment<'a>),
    /// An IP fragment. Fragments are not reassembled.
    Fragment,
    /// The packet is truncated within its headers.
    Cut,
    /// Not a TCP packet, or one in an unsupported tunnel.
    Other,
    /// An unsupported link type.
    UnknownLink,
}

/// A TCP segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment<'a> {
    pub(super) source: SocketAddr,
    pub(super) destination: SocketAddr,
    pub(super) sequence: u32,
    /// The acknowledgment number, if the ACK flag is set.
    pub(super) ack: Option<u32>,
    pub(super) syn: bool,
    pub(super) fin: bool,
    pub(super) reset: bool,
    /// The captured payload.
    pub(super) data: &'a [u8],
    /// The payload length before truncation to the snap length.
    pub(super) len: u32,
}

/// Reads the headers of a packet.
pub(super) fn parse<'a>(packet: &Packet<'a>) -> Parsed<'a> {
    link(packet).unwrap_or(Parsed::Cut)
}

/// Tries to parse `data` as exactly one TCP packet with an unknown link layer. On success, returns
/// the pcap `LINKTYPE_` value that matched and the TCP payload.
pub(crate) fn sniff_tcp(data: &[u8]) -> Option<(u32, &[u8])> {
    // Ethernet pads shorter frames to this length.
    const MIN_ETHERNET_BYTES: usize = 60;
    // Raw IP, Ethernet, Linux cooked v1 and v2, BSD loopback.
    [101, 1, 113, 276, 0].into_iter().find_map(|link_type| {
        // With no packet length, the segment length comes from the IP header and can be checked.
        let packet = Packet {
            time: Time::default(),
            link_type,
            data,
            length: u32::MAX,
        };
        let Parsed::Tcp(segment) = parse(&packet) else {
            return None;
        };
        let is_exact = segment.len as usize == segment.data.len()
            && (data.ends_with(segment.data) || data.len() == MIN_ETHERNET_BYTES);
        is_exact.then_some((link_type, segment.data))
    })
}

/// One protocol layer of a packet, such as IP or TCP. `data` holds the captured bytes, and `len` is
/// the layer's original length on the wire.
#[derive(Clone, Copy)]
struct Layer<'a> {
    data: &'a [u8],
    len: usize,
    /// The number of tunnels around this layer.
    tunnels: u8,
}

impl<'a> Layer<'a> {
    fn after(self, header: usize) -> Option<Self> {
        Some(Self {
            data: self.data.get(header..)?,
            len: self.len.checked_sub(header)?,
            ..self
        })
    }

    /// Keeps the first `len` bytes and drops the padding after them.
    fn first(self, len: usize) -> Self {
        Self {
            data: &self.data[..len.min(self.data.len())],
            len: len.min(self.len),
            ..self
        }
    }

    /// The content of a tunnel whose header has this length.
    fn unwrapped(self, header: usize) -> Option<Self> {
        Some(Self {
            tunnels: self.tunnels + 1,
            ..self.after(header)?
        })
    }

    fn ether_type(self, at: usize) -> Option<EtherType> {
        let bytes = self.data.get(at..)?.first_chunk()?;
        Some(EtherType(u16::from_be_bytes(*bytes)))
    }
}

/// Parses the link layer and those above it. Returns `None` if the headers are truncated.
fn link<'a>(packet: &Packet<'a>) -> Option<Parsed<'a>> {
    let layer = Layer {
        data: packet.data,
        len: (packet.length as usize).max(packet.data.len()),
        tunnels: 0,
    };
    match packet.link_type {
        // BSD loopback. Its address family varies in byte order, so rely on the IP version instead.
        0 | 108 => ip(layer.after(4)?),
        1 => ethernet(layer),
        12 | 14 | 101 | 228 | 229 => ip(layer),
        // Linux cooked captures (`tcpdump -i any`).
        113 => ether_payload(layer.ether_type(14)?, layer.after(16)?),
        276 => ether_payload(layer.ether_type(0)?, layer.after(20)?),
        _ => Some(Parsed::UnknownLink),
    }
}

fn ethernet(layer: Layer<'_>) -> Option<Parsed<'_>> {
    let frame = Ethernet2Slice::from_slice_without_fcs(layer.data).ok()?;
    ether_payload(frame.ether_type(), layer.after(frame.header_len())?)
}

fn ether_payload(mut kind: EtherType, mut layer: Layer<'_>) -> Option<Parsed<'_>> {
    const VLAN: [EtherType; 3] = [
        EtherType::VLAN_TAGGED_FRAME,
        EtherType::PROVIDER_BRIDGING,
        EtherType::VLAN_DOUBLE_TAGGED_FRAME,
    ];
    while VLAN.contains(&kind) {
        let tag = SingleVlanSlice::from_slice(layer.data).ok()?;
        kind = tag.ether_type();
        layer = layer.after(tag.header_len())?;
    }

    match kind {
        EtherType::IPV4 | EtherType::IPV6 => ip(layer),
        _ => Some(Parsed::Other),
    }
}

fn ip(layer: Layer<'_>) -> Option<Parsed<'_>> {
    let ip = match LaxIpSlice::from_slice(layer.data) {
        Ok((ip, None)) => ip,
        Ok((_, Some(_))) | Err(LaxHeaderSliceError::Len(_)) => return None,
        Err(LaxHeaderSliceError::Content(_)) => return Some(Parsed::Other),
    };
    if ip.is_fragmenting_payload() {
        return Some(Parsed::Fragment);
    }

    // With segmentation offload, outgoing packets are captured with a length of 0.
    let declared = match &ip {
        LaxIpSlice::Ipv4(ip) => usize::from(ip.header().total_len()),
        LaxIpSlice::Ipv6(ip) => match ip.header().payload_length() {
            0 => 0,
            len => Ipv6Header::LEN + usize::from(len),
        },
    };
    let packet = match declared {
        0 => layer,
        len => layer.first(len),
    };
    let Some(header) = packet.data.len().checked_sub(ip.payload().payload.len()) else {
        return Some(Parsed::Other);
    };
    let payload = packet.after(header)?;

    match ip.payload_ip_number() {
        IpNumber::TCP => tcp(payload, ip.source_addr(), ip.destination_addr()),
        _ if layer.tunnels == MAX_TUNNELS => Some(Parsed::Other),
        IpNumber::IPV4 | IpNumber::IPV6 => self::ip(payload.unwrapped(0)?),
        IpNumber::UDP => udp(payload),
        _ => Some(Parsed::Other),
    }
}

fn udp(layer: Layer<'_>) -> Option<Parsed<'_>> {
    const TUNNEL_HEADER_BYTES: usize = 8;
    const HAS_VXLAN_ID: u8 = 0x08;
    const BRIDGED_ETHERNET: EtherType = EtherType(0x6558);

    let port = UdpHeaderSlice::from_slice(layer.data)
        .ok()?
        .destination_port();
    let tunnel = layer.after(UdpHeader::LEN)?;
    if tunnel.len < TUNNEL_HEADER_BYTES {
        return Some(Parsed::Other);
    }

    if VXLAN_PORTS.contains(&port) && tunnel.data.first()? & HAS_VXLAN_ID != 0 {
        return ethernet(tunnel.unwrapped(TUNNEL_HEADER_BYTES)?);
    }

    // Geneve begins with two bits for its version, 0, and six for the words of its options.
    if port == GENEVE_PORT
        && let words @ ..64 = usize::from(*tunnel.data.first()?)
    {
        let content = tunnel.unwrapped(TUNNEL_HEADER_BYTES + 4 * words)?;
        return match tunnel.ether_type(2)? {
            BRIDGED_ETHERNET => ethernet(content),
            kind => ether_payload(kind, content),
        };
    }

    Some(Parsed::Other)
}

fn tcp(layer: Layer<'_>, source: IpAddr, destination: IpAddr) -> Option<Parsed<'_>> {
    const FLAGS_END: usize = 14;

    // If the snap length has cut off the options, the payload is missing but its length is known.
    let mut padded = [0; TcpHeader::MAX_LEN];
    let bytes = match layer.data.len() {
        ..FLAGS_END => return None,
        len @ FLAGS_END..TcpHeader::MAX_LEN => {
            padded[..len].copy_from_slice(layer.data);
            &padded
        }
        _ => layer.data,
    };
    let Ok(header) = TcpHeaderSlice::from_slice(bytes) else {
        return Some(Parsed::Other);
    };
    let Some(len) = layer.len.checked_sub(header.slice().len()) else {
        return Some(Parsed::Other);
    };

    Some(Parsed::Tcp(Segment {
        source: SocketAddr::new(source, header.source_port()),
        destination: SocketAddr::new(destination, header.destination_port()),
        sequence: header.sequence_number(),
        ack: header.ack().then(|| header.acknowledgment_number()),
        syn: header.syn(),
        fin: header.fin(),
        reset: header.rst(),
        data: layer.data.get(header.slice().len()..).unwrap_or_default(),
        len: u32::try_from(len).unwrap_or(u32::MAX),
    }))
}
