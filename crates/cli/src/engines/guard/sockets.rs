//! Lists and destroys TCP sockets through the kernel's `sock_diag` netlink interface.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{
    ExtensionFlags, InetRequest, InetResponse, SocketId, StateFlags,
};
use netlink_packet_sock_diag::{
    AF_INET, AF_INET6, IPPROTO_TCP, SOCK_DESTROY, SOCK_DIAG_BY_FAMILY, SockDiagMessage,
};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// The position of `tcpi_last_data_sent` in `struct tcp_info`. The netlink crate's parser of that
/// struct rejects the shorter one of older kernels.
const LAST_DATA_SENT: std::ops::Range<usize> = 44..48;
/// The kernel puts at most this much of a dump into one datagram.
const DATAGRAM_BYTES: usize = 32 << 10;

/// The TCP sockets of the guard's network namespace.
pub(super) struct SocketTable {
    netlink: OwnedFd,
    buffer: Vec<u8>,
}

/// A TCP socket.
#[derive(Clone, Debug)]
pub(super) struct Socket {
    family: u8,
    id: SocketId,
    /// 0 for a connection that has not been accepted.
    pub(super) inode: u64,
    /// The capacity of a listener's accept queue.
    pub(super) backlog: u32,
    /// The time since a connection last sent data.
    pub(super) silence: Option<Duration>,
}

impl SocketTable {
    pub(super) fn open() -> io::Result<Self> {
        let netlink = net::socket_with(
            AddressFamily::NETLINK,
            SocketType::DGRAM,
            SocketFlags::CLOEXEC,
            Some(netlink::SOCK_DIAG),
        )?;
        let buffer = vec![0; DATAGRAM_BYTES];
        Ok(Self { netlink, buffer })
    }

    pub(super) fn listeners(&mut self) -> io::Result<Vec<Socket>> {
        self.list(&[AF_INET, AF_INET6], StateFlags::LISTEN, 0)
    }

    /// The connections on which a process can still send.
    pub(super) fn connections(&mut self) -> io::Result<Vec<Socket>> {
        self.list(&[AF_INET, AF_INET6], open_states(), 0)
    }

    /// The connections to `listener`, whether or not they have been accepted.
    pub(super) fn connections_to(&mut self, listener: &Socket) -> io::Result<Vec<Socket>> {
        let bound = listener.local();
        let mut sockets = self.list(&[listener.family], open_states(), bound.port())?;
        sockets.retain(|it| {
            let local = it.local();
            local == bound || bound.ip().is_unspecified() && local.port() == bound.port()
        });
        Ok(sockets)
    }

    /// Aborts a connection, and sends a reset to its peer. The socket's cookie keeps this from
    /// hitting a later connection between the same addresses.
    pub(super) fn destroy(&mut self, socket: &Socket) -> io::Result<()> {
        let request = request(socket.family, StateFlags::all(), socket.id.clone());
        match self.call(SOCK_DESTROY, NLM_F_ACK, request) {
            Err(error) if is_already_closed(&error) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Lists the sockets with a local `port`, or all if it is 0.
    fn list(&mut self, families: &[u8], states: StateFlags, port: u16) -> io::Result<Vec<Socket>> {
        let mut sockets = Vec::new();
        for &family in families {
            let mut id = SocketId::new_v6();
            id.source_port = port;
            let request = request(family, states.clone(), id);
            sockets.append(&mut self.call(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, request)?);
        }
        Ok(sockets)
    }

    fn call(&mut self, kind: u16, flags: u16, request: InetRequest) -> io::Result<Vec<Socket>> {
        let payload = SockDiagMessage::InetRequest(request).into();
        let mut message = NetlinkMessage::<SockDiagMessage>::new(NetlinkHeader::default(), payload);
        message.finalize();
        message.header.message_type = kind;
        message.header.flags = NLM_F_REQUEST | flags;
        let bytes = &mut self.buffer[..message.buffer_len()];
        message.serialize(bytes);
        net::send(&self.netlink, bytes, SendFlags::empty())?;

        let mut sockets = Vec::new();
        loop {
            let (length, _) = net::recv(&self.netlink, &mut self.buffer[..], RecvFlags::empty())?;
            let mut rest = &self.buffer[..length];
            while !rest.is_empty() {
                let message = NetlinkMessage::deserialize(rest).map_err(io::Error::other)?;
                let length = (message.header.length as usize).next_multiple_of(4);
                rest = rest.get(length..).unwrap_or_default();
                match message.payload {
                    NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response)) => {
                        sockets.push(Socket::from(*response));
                    }
                    NetlinkPayload::Error(error) if error.code.is_some() => {
                        return Err(error.to_io());
                    }
                    NetlinkPayload::Done(done) if done.code < 0 => {
                        return Err(io::Error::from_raw_os_error(-done.code));
                    }
                    NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(sockets),
                    _ => {}
                }
            }
        }
    }
}

impl Socket {
    /// The local address. Java binds IPv4 addresses in their IPv6 form, which this undoes.
    pub(super) fn local(&self) -> SocketAddr {
        SocketAddr::new(self.id.source_address.to_canonical(), self.id.source_port)
    }

    pub(super) fn peer(&self) -> SocketAddr {
        let ip = self.id.destination_address.to_canonical();
        SocketAddr::new(ip, self.id.destination_port)
    }
}

impl From<InetResponse> for Socket {
    fn from(InetResponse { header, nlas }: InetResponse) -> Self {
        let millis = nlas.iter().find_map(|attribute| match attribute {
            Nla::TcpInfo(info) => info.get(LAST_DATA_SENT)?.try_into().ok(),
            _ => None,
        });
        Self {
            family: header.family,
            id: header.socket_id,
            inode: header.inode.into(),
            backlog: header.send_queue,
            silence: millis.map(|it| Duration::from_millis(u32::from_ne_bytes(it).into())),
        }
    }
}

fn open_states() -> StateFlags {
    StateFlags::ESTABLISHED | StateFlags::CLOSE_WAIT
}

fn request(family: u8, states: StateFlags, socket_id: SocketId) -> InetRequest {
    InetRequest {
        family,
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::INFO,
        states,
        socket_id,
    }
}

fn is_already_closed(error: &io::Error) -> bool {
    use io::ErrorKind::{NotFound, StaleNetworkFileHandle};
    matches!(error.kind(), NotFound | StaleNetworkFileHandle)
}
